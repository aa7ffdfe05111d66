// The largest prefixes.

import { data } from "./api.js";
import { button, h, table } from "./dom.js";
import { link } from "./keys.js";
import { base64Of, bytesOf, counted, keyBytes, keyText, number, size } from "./text.js";

/** Number of prefixes in the table. */
const SHOWN = 50;

export function space(main, { argument, fail }) {
  const prefix = keyBytes(argument);
  const summary = h("p", { role: "status" });
  const list = h("div");
  const progress = h("progress", { max: "1", value: "0", "aria-label": "Progress", hidden: true });
  const start = button("Measure sizes", () => measure());
  const stop = button("Stop", () => { stopped = true; }, { hidden: true });
  main.append(argument ? h("p", { class: "up" }, h("a", { href: "#space" }, "All keys"), ` / ${keyText(prefix)}`) : "",
    summary, h("p", { class: "actions" }, start, stop, progress), list);
  let stopped = false, total = 0;

  function show(sums, hasSizes) {
    const weight = ([, sum]) => hasSizes ? sum.bytes : sum.keys;
    const sorted = [...sums].sort((a, b) => weight(b) - weight(a)).slice(0, SHOWN);
    const largest = Math.max(1, ...sorted.map(weight));
    const row = ([name, sum]) => {
      const key = bytesOf(name);
      const text = keyText(key);
      return [h("a", { href: sum.isKey ? link(key) : `#space/${encodeURIComponent(text)}` }, text), number(sum.keys),
        ...(hasSizes ? [size(sum.bytes)] : []), h("meter", { value: weight([name, sum]) / largest, "aria-label": "Share of the largest" })];
    };
    list.replaceChildren(sorted.length ? table("Largest prefixes", ["Prefix", "Keys", ...(hasSizes ? ["Size"] : []), "Share"], sorted.map(row), { class: hasSizes ? "space sized" : "space" }) : "",
      sums.size > SHOWN ? h("p", { class: "weak" }, `and ${counted(sums.size - SHOWN, "smaller prefix", "smaller prefixes")}`) : "");
  }

  /** Counts keys. This reads only one key for each child. */
  async function count() {
    const sums = new Map();
    let from;
    try {
      do {
        const answer = await data("keys", { prefix: base64Of(prefix), from });
        if (!from) total = answer.total;
        for (const child of answer.children) sums.set(child.name, { keys: child.keys, isKey: child.is_key });
        from = answer.next;
      } while (from && !stopped && sums.size < 2000);
      if (stopped) return;
      summary.textContent = `${counted(total, "key")}. Sizes need a read of all values, which you can stop.${from ? " Only the first 2,000 prefixes are counted." : ""}`;
      show(sums, false);
    } catch (error) {
      if (!stopped) fail(error, summary);
    }
  }

  /** Reads all values in parts. */
  async function measure() {
    const sums = new Map();
    let from, read = 0, bytes = 0;
    stopped = false;
    [start.hidden, stop.hidden, progress.hidden] = [true, false, false];
    try {
      do {
        const answer = await data("usage", { prefix: base64Of(prefix), from });
        for (const { name, keys, bytes: more } of answer.prefixes) {
          const sum = sums.get(name) ?? { keys: 0, bytes: 0, isKey: bytesOf(name).at(-1) !== 47 };
          sums.set(name, { ...sum, keys: sum.keys + keys, bytes: sum.bytes + more });
          read += keys;
          bytes += more;
        }
        from = answer.next;
        progress.value = total ? read / total : 1;
        summary.textContent = `${counted(read, "key")} with ${size(bytes)} read.`;
        show(sums, true);
      } while (from && !stopped);
      if (!from) summary.textContent = `${counted(read, "key")} with ${size(bytes)}, without older revisions.`;
    } catch (error) {
      fail(error, summary);
    }
    [start.hidden, stop.hidden, progress.hidden] = [false, true, true];
  }

  count();
  return { close: () => { stopped = true; } };
}
