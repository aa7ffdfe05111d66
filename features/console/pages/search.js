// Searches keys and values for a text. Matches appear while the search runs.

import { limitation } from "./access.js";
import { parts } from "./api.js";
import { button, h, patch } from "./dom.js";
import { isLong, keyLabel, ordered } from "./label.js";
import { base64Of, bytesOf, counted, keyText, lineText, link, number } from "./text.js";

/** Number of matches after which the search waits for the user. */
const MATCHES = 500;

const lower = (base64) => atob(base64).replace(/[A-Z]/g, (letter) => letter.toLowerCase());

/** Shows a part of a value with a dot in place of bytes that are no text. */
const dotted = (bytes) => lineText(bytes).replace(/(\\x[0-9a-f]{2})+/g, "·");

/** Shows bytes in Base64 with a mark on the text that was searched for. */
function highlighted(base64, text, show) {
  const bytes = bytesOf(base64), from = lower(base64).indexOf(lower(text)), to = from + atob(text).length;
  if (from < 0) return show(bytes);
  return [show(bytes.subarray(0, from)), h("mark", null, ordered(lineText(bytes.subarray(from, to)))), show(bytes.subarray(to))];
}

/** Shows a key in Base64 with a mark on the text that was searched for. A key that needs more than `lineText` gets no mark. */
function matched(base64, text) {
  const key = bytesOf(base64);
  return keyText(key) === lineText(key) && !isLong(key) ? highlighted(base64, text, (part) => ordered(lineText(part))) : keyLabel(key);
}

/** Creates the list of matches. `closed` is called when the user returns to the tree. */
export function search({ session, signal, fail, closed }) {
  const state = h("p", { role: "status" });
  const controls = h("div", { class: "actions" });
  const list = h("ul", { class: "plain" });
  const element = h("nav", { class: "matches", "aria-label": "Matches", hidden: true }, h("div", { class: "progress" }, state, controls), list);
  let running = null, marked = null;
  signal.addEventListener("abort", () => running?.abort());

  function close() {
    running?.abort();
    element.hidden = true;
    closed();
  }

  /** Searches the keys below a prefix for bytes, and their values if `values` is set. */
  function start(prefix, bytes, values) {
    running?.abort();
    const own = running = new AbortController();
    const text = base64Of(bytes);
    const source = parts("search", session, prefix, { text, values }, own.signal);
    const place = prefix.length ? ` below ${keyText(prefix)}` : "";
    const back = () => button("Back to the tree", close, { class: "small", "data-id": "back" });
    let read = 0, left = 0;
    const found = () => counted(list.children.length, "match", "matches");

    async function proceed() {
      const enough = list.children.length + MATCHES;
      let isStopped = false, isComplete = false;
      const report = () => {
        state.textContent = `Searching${place}: ${found()} in ${counted(read, "key")}…`;
        patch(controls, h("button", { type: "button", class: "small", onclick: () => { isStopped = true; } }, "Stop"), back(),
          h("progress", { value: read / (read + left || 1), "aria-label": "Progress of the search" }));
      };
      try {
        while (!isStopped && !isComplete && list.children.length < enough) {
          report();
          const { value: part } = await source.next();
          if (own.signal.aborted) return;
          isComplete = !part || part.isLast;
          [read, left] = [read + (part?.read ?? 0), part?.left ?? 0];
          list.append(...(part?.matches ?? []).map(({ key, excerpt }) => h("li", null,
            h("a", { href: link(bytesOf(key)), "data-key": key, "aria-current": key === marked && "true" },
              matched(key, text), excerpt && h("small", null, highlighted(excerpt, text, dotted))))));
        }
        state.textContent = isComplete ? `${found()} in ${counted(read, "key")}${place}.${limitation(session, prefix)}`
          : `Stopped: ${found()} in the first ${number(read)} keys${place}.`;
        patch(controls, !isComplete && h("button", { type: "button", class: "small", onclick: proceed }, "Continue"), back());
      } catch (error) {
        if (own.signal.aborted) return;
        fail(error, state);
        patch(controls, back());
      }
    }

    list.replaceChildren();
    element.hidden = false;
    proceed();
  }

  /** Marks a key, or none. */
  function mark(key) {
    marked = key && base64Of(key);
    for (const item of list.querySelectorAll("a")) item.ariaCurrent = item.dataset.key === marked ? "true" : null;
  }

  return { element, start, close, mark };
}
