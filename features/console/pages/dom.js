// Creates elements. Strings become text nodes, so keys and values are never interpreted as markup.

const SVG = "http://www.w3.org/2000/svg";

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === false || value === null || value === undefined) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false));
  return element;
}

/** Creates an HTML element. Attributes that begin with `on` are listeners. */
export const h = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);

/** Creates an SVG element. */
export const svg = (tag, attributes, ...children) => fill(document.createElementNS(SVG, tag), attributes, children);

/** Creates a button that is disabled while its action runs. */
export function button(label, action, attributes) {
  const element = h("button", {
    type: "button",
    ...attributes,
    onclick: async (event) => {
      element.setAttribute("aria-busy", "true");
      try {
        await action(event);
      } finally {
        element.removeAttribute("aria-busy");
      }
    },
  }, label);
  return element;
}

/** Creates a table. The first cell of each row is its header. `rows` are lists of cells. */
export function table(caption, heads, rows, attributes) {
  const cell = (content, place) => place === 0 ? h("th", { scope: "row" }, content) : h("td", { "data-head": heads[place] }, content);
  return h("div", { class: "scroll" }, h("table", attributes,
    h("caption", { class: "hidden" }, caption),
    h("thead", null, h("tr", null, heads.map((head) => h("th", { scope: "col" }, head)))),
    h("tbody", null, rows.map((cells) => h("tr", null, cells.map(cell))))));
}

/** Shows an error where the content would be. */
export const failure = (error) => h("p", { class: "error", role: "alert" }, error.message);

/** Copies text. Pages without TLS have no clipboard interface, so the text is selected for the old command. */
export async function copy(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  const field = h("textarea", { class: "hidden" });
  field.value = text;
  (document.querySelector("dialog[open]") ?? document.body).append(field);
  field.select();
  document.execCommand("copy");
  field.remove();
}

/** Shows a command with a button that copies it. */
export function command(text) {
  const copier = button("Copy", async () => {
    await copy(text);
    copier.textContent = "Copied";
    setTimeout(() => { copier.textContent = "Copy"; }, 2000);
  }, { class: "small" });
  return h("div", { class: "command" }, h("code", { tabindex: "0", role: "region", "aria-label": "Command" }, text), copier);
}
