// Tables that sort and filter their rows.

import { button, h, input, patch, weak } from "./dom.js";
import { number } from "./text.js";

/** Number of rows that are shown at first, and added with each request for more. */
const ROWS = 100;
const TEXTS = new Intl.Collator("en", { numeric: true });

const compare = (a, b) => typeof a === "string" ? TEXTS.compare(a, b) : (a ?? -1) - (b ?? -1);

/**
 * Creates a table. `id` returns the identity of a row. Each column has a `head`, a function `value` by which it sorts and filters, and
 * a function `cell` if it shows more than that. A column without `value` has buttons. `isNumber` aligns it right and sorts large
 * values first. `order` is the head of the column that sorts at first.
 *
 * Returns the `element`, the `filter` for the caller to place, and `show`, which takes the rows and keeps order, filter and focus.
 */
export function table({ caption, columns, id, order, empty = "", name }) {
  const filter = input(null, { type: "search", class: "filter", placeholder: "Filter", "aria-label": `Filter ${caption.toLowerCase()}`, oninput: () => draw() });
  const element = h("div");
  let rows = null, limit = ROWS;
  let sorted = columns.find(({ head }) => head === order), isDescending = Boolean(sorted?.isNumber);

  function sortBy(column) {
    isDescending = column === sorted ? !isDescending : Boolean(column.isNumber);
    sorted = column;
    draw();
  }

  const head = (column) => h("th", { scope: "col", class: column.isNumber && "number", "aria-sort": column === sorted && (isDescending ? "descending" : "ascending") },
    column.value ? h("button", { type: "button", onclick: () => sortBy(column) }, column.head) : h("span", { class: "hidden" }, column.head));

  const line = (row) => h("tr", { "data-id": id(row) }, columns.map((column, place) =>
    h(place ? "td" : "th", { scope: !place && "row", class: column.isNumber ? "number" : !column.value && "buttons" }, (column.cell ?? column.value)(row))));

  function draw() {
    if (!rows) return;
    const words = filter.value.toLowerCase().split(" ").filter(Boolean);
    const matches = (row) => {
      const text = columns.map(({ value }) => value?.(row)).join(" ").toLowerCase();
      return words.every((word) => text.includes(word));
    };
    let found = words.length ? rows.filter(matches) : rows;
    if (sorted) found = found.map((row) => [sorted.value(row), row]).sort(([a], [b]) => isDescending ? compare(b, a) : compare(a, b)).map(([, row]) => row);
    patch(element,
      found.length > 0 && h("div", { class: "scroll", "data-id": "rows" }, h("table", { class: name },
        h("caption", { class: "hidden" }, caption), h("thead", null, h("tr", null, columns.map(head))), h("tbody", null, found.slice(0, limit).map(line)))),
      !found.length && (rows.length || empty) && h("p", { class: "empty" }, rows.length ? "No row matches the filter." : empty),
      found.length > limit && h("p", { class: "actions" }, button("Show more", () => draw(limit += ROWS), { class: "small" }), weak(`${number(limit)} of ${number(found.length)} rows`)));
  }

  return { element, filter, show: (given) => draw(rows = given) };
}
