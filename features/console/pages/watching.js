// A live list of the changes below a prefix.

import { watch } from "./api.js";
import { button, h } from "./dom.js";
import { link } from "./keys.js";
import { bytesOf, counted, keyBytes, keyText, number, prefixRange, size, time, utf8 } from "./text.js";

/** Number of events that stay on the page. */
const SHOWN = 200;
/** Length of a value's preview, in characters. */
const PREVIEW = 160;
/** Pause before a lost watch continues, in milliseconds. */
const PAUSE = 2000;

function preview(bytes) {
  const text = utf8(bytes);
  if (text === null) return size(bytes.length);
  return text.length > PREVIEW ? `${text.slice(0, PREVIEW)}…` : text;
}

export function watching(main, { argument }) {
  const field = h("input", { id: "prefix", type: "search", spellcheck: "false", autocapitalize: "off" });
  const state = h("p", { class: "weak", role: "status" });
  const list = h("ol", { class: "events", tabindex: "0", "aria-label": "Events, newest first" });
  const form = h("form", {
    class: "go",
    onsubmit: (event) => {
      event.preventDefault();
      watched = null;
      move(field.value);
      location.hash = `#watch/${encodeURIComponent(field.value)}`;
    },
  }, h("label", { for: "prefix" }, "Prefix"), field, h("button", { type: "submit" }, "Watch"),
    button("Clear", () => list.replaceChildren()));
  main.append(form, state, list);
  let watched = null, watcher = null, next = null, total = 0, waiting = [], timer = null;

  /** Adds the waiting events at once. A busy prefix would otherwise block the page. */
  function flush() {
    if (!waiting.length) return;
    const now = time(new Date());
    const items = waiting.slice(-SHOWN).reverse().map(({ type, kv }) => {
      const key = bytesOf(kv.key);
      const deleted = type === "DELETE";
      return h("li", null, h("span", { class: "weak" }, now), h("b", { class: deleted ? "bad" : null }, deleted ? "Delete" : "Put"),
        h("a", { href: link(key) }, keyText(key)), !deleted && h("span", { class: "preview" }, preview(bytesOf(kv.value))));
    });
    list.prepend(...items);
    while (list.children.length > SHOWN) list.lastChild.remove();
    total += waiting.length;
    waiting = [];
    state.textContent = `${counted(total, "event")}. The newest is at revision ${number(next - 1)}.`;
  }

  /** Opens the watch, or continues a lost one without a gap. */
  function open(text) {
    clearTimeout(timer);
    watcher?.close();
    const request = { ...prefixRange(keyBytes(text)) };
    if (next) request.start_revision = String(next);
    watcher = watch(request, {
      created: ({ header }) => {
        next ??= Number(header.revision) + 1;
        if (!total) state.textContent = "Waiting for changes.";
      },
      events: (events) => {
        waiting.push(...events);
        next = Number(events.at(-1).kv.mod_revision) + 1;
      },
      compacted: () => {
        next = null;
        list.prepend(h("li", { class: "bad" }, "Some events are missing here, because their revisions were compacted."));
      },
      ended: (reason) => {
        state.textContent = reason ? `The watch has ended: ${reason}.` : "The member does not answer. The watch continues when it does.";
        if (!/permission|auth|user/.test(reason ?? "")) timer = setTimeout(() => open(text), PAUSE);
      },
    });
  }

  function move(text) {
    if (text === watched) return;
    watched = field.value = text;
    next = null;
    open(text);
  }

  move(argument);
  const drawing = setInterval(flush, 250);
  return {
    move,
    close: () => {
      clearTimeout(timer);
      clearInterval(drawing);
      watcher?.close();
    },
  };
}
