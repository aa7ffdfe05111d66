// The largest prefixes.

import { limitation } from "./access.js";
import { parts } from "./api.js";
import { bar, card, h, patch } from "./dom.js";
import { keyLabel } from "./label.js";
import { table } from "./table.js";
import { address, bytesOf, counted, keyBytes, keyText, link, number, size } from "./text.js";

/** Number of prefixes that the table keeps. */
const KEPT = 2000;
/** Most keys whose sizes are measured without a request. */
const FEW = 20000;

const share = (part) => [`${(100 * part).toFixed(1)} %`, bar(part, "Share", { class: "wide" })];

export function space(main, { argument, session, signal, fail }) {
  const prefix = keyBytes(argument);
  const summary = h("p", { role: "status", class: "weak" }, "Counting…");
  const controls = h("div", { class: "actions" });
  /** Sum of the keys, or of their sizes once these are measured. */
  let total = 0;
  const weight = (sum) => sum.bytes ?? sum.keys;
  const target = (key) => key.at(-1) === 47 && key.length > prefix.length ? address("space", key) : link(key);
  const list = table({
    caption: "Prefixes",
    name: "space",
    id: ({ name }) => name,
    order: "Share",
    columns: [
      { head: "Prefix", value: ({ text }) => text, cell: ({ name }) => h("a", { class: "key", href: target(bytesOf(name)) }, keyLabel(bytesOf(name))) },
      { head: "Keys", isNumber: true, value: ({ keys }) => keys, cell: ({ keys }) => number(keys) },
      { head: "Size", isNumber: true, value: ({ bytes }) => bytes, cell: ({ bytes }) => bytes === undefined ? "–" : size(bytes) },
      { head: "Share", isNumber: true, value: weight, cell: (sum) => share(weight(sum) / total) },
    ],
  });
  main.append(argument && h("p", { class: "up" }, h("a", { href: "#space" }, "All keys"), " / ", keyLabel(prefix)),
    card("Largest prefixes", list.filter, h("div", { class: "progress" }, summary, controls), list.element));

  /** Adds a part of the children to `sums`, and shows them. The parts are in the order of their keys. */
  function add(sums, children) {
    if (!sums.length) total = 0;
    for (const { name, keys, bytes } of children) {
      total += bytes ?? keys;
      const last = sums.at(-1);
      if (last?.name === name) Object.assign(last, { keys: last.keys + keys, bytes: bytes && last.bytes + bytes });
      else sums.push({ name, keys, bytes, text: keyText(bytesOf(name)) });
    }
    if (sums.length > KEPT) {
      // The last child may continue in the next part.
      const last = sums.pop();
      sums.sort((a, b) => weight(b) - weight(a)).splice(KEPT - 1, Infinity, last);
    }
    list.show(sums);
  }

  const offer = (label, action) => h("button", { type: "button", class: "small", onclick: action }, label);

  /** Counts keys. This reads only one key for each child. */
  async function count() {
    const sums = [];
    let isComplete = true;
    for await (const { children, isLast } of parts("keys", session, prefix, {}, signal)) {
      add(sums, children);
      isComplete = isLast;
      if (sums.length >= KEPT) break;
    }
    if (isComplete && total <= FEW) return measure();
    const counts = isComplete ? `${counted(total, "key")}.` : `Only the first ${number(KEPT)} prefixes are counted.`;
    summary.textContent = `${counts}${limitation(session, prefix)} Sizes need a read of all values, which you can stop.`;
    patch(controls, offer("Measure sizes", measure));
  }

  /** Reads all values in parts. */
  async function measure() {
    const sums = [];
    let read = 0, isStopped = false, isComplete = true;
    const report = (share) => patch(controls, offer("Stop", () => { isStopped = true; }), h("progress", { value: share, "aria-label": "Progress" }));
    try {
      report(0);
      for await (const part of parts("usage", session, prefix, {}, signal)) {
        add(sums, part.prefixes);
        read += part.read;
        summary.textContent = `${counted(read, "key")} with ${size(total)} read…`;
        report(read / (read + part.left || 1));
        isComplete = part.isLast;
        if (isStopped) break;
      }
      const found = `${counted(read, "key")} with ${size(total)}`;
      summary.textContent = (isComplete ? `${found}, without older revisions.` : `Stopped after ${found}.`) + limitation(session, prefix);
    } catch (error) {
      fail(error, summary);
    }
    patch(controls, offer("Measure again", measure));
  }

  count().catch((error) => fail(error, summary));
  return {};
}
