// A live list of the changes below a prefix.

import { limitation, readable } from "./access.js";
import { watch } from "./api.js";
import { code, visible } from "./code.js";
import { around, changedFields, difference } from "./diff.js";
import { badge, button, card, h, hasSelection, input, weak } from "./dom.js";
import { forms } from "./forms.js";
import { keyLabel } from "./label.js";
import { prepare } from "./protobuf.js";
import { bytesOf, counted, keyBytes, link, number, size, time, utf8 } from "./text.js";

/** Number of events that stay on the page. */
const SHOWN = 200;
/** Number of changed fields that are listed for an event. */
const FIELDS = 5;
/** Length of a value's preview, in characters. */
const PREVIEW = 120;
/** Pause before a lost watch continues, in milliseconds. */
const PAUSE = 2000;
/** Longest time in which one update compares values, in milliseconds. Further events are compared when the user opens them. */
const COMPARING = 50;

function preview(bytes, other = "") {
  const text = utf8(bytes);
  if (text !== null) return around(text, other, PREVIEW) || "(empty)";
  const kind = forms(bytes)[0].structure?.kind;
  return `${kind ? `${kind}, ` : ""}${size(bytes.length)}`;
}

const transition = (old, fresh) => [old && h("del", null, visible(old)), old && fresh && " → ", fresh && h("ins", null, visible(fresh))];

/** Shows in a few lines how a value has changed. */
function summary(before, after) {
  if (before.length === after.length && before.every((byte, place) => byte === after[place])) return weak("The value is the same.");
  const fields = changedFields(before, after);
  if (!fields.length) return transition(preview(before, utf8(after) ?? ""), preview(after, utf8(before) ?? ""));
  const cut = (text, other) => text && around(text, other ?? "", PREVIEW);
  return [fields.slice(0, FIELDS).map(({ path, old, fresh }) => h("span", { class: "field" }, `${path}: `, transition(cut(old, fresh), cut(fresh, old)))),
    fields.length > FIELDS && weak(`and ${counted(fields.length - FIELDS, "more field")}`)];
}

/** Shows an event. A click on its summary opens the whole difference or value. */
function entry({ type, kv, prev_kv: old, at }, mayCompare) {
  const key = bytesOf(kv.key), isDeleted = type === "DELETE", isChanged = !isDeleted && old;
  const [before, after] = [bytesOf(old?.value), bytesOf(kv.value)];
  const value = isDeleted ? before : after;
  const expand = ({ target }) => target.children.length > 1 || target.append(isChanged ? difference(before, after) : code(forms(value)[0]).element);
  const kind = isDeleted ? badge("Deleted", "bad") : Number(kv.version) === 1 ? badge("Created", "good") : badge("Changed", "accent");
  return h("li", null, weak(time(at)), kind, h("a", { href: link(key) }, keyLabel(key)), weak(`revision ${number(kv.mod_revision)}`),
    (old || !isDeleted) && h("details", { ontoggle: expand }, h("summary", null, h("span", null, !mayCompare ? size(value.length) : isChanged ? summary(before, after) : preview(value)))));
}

export function watching(main, { argument, session, signal }) {
  const field = input("prefix", { type: "search", "aria-label": "Prefix", placeholder: "Prefix; empty for all keys" });
  const state = h("p", { class: "weak", role: "status" });
  const list = h("ol", { class: "events", "aria-label": "Events, newest first" });
  const pause = button("Pause", () => pause.setAttribute("aria-pressed", pause.ariaPressed !== "true"), { "aria-pressed": "false" });
  const form = h("form", {
    class: "toolbar",
    onsubmit: (event) => {
      event.preventDefault();
      watched = null;
      move(field.value);
      location.hash = `#watch/${encodeURIComponent(field.value)}`;
    },
  }, field, h("button", { type: "submit", class: "primary" }, "Watch"), pause, button("Clear", () => list.replaceChildren()));
  main.append(form, card("Changes", state, list));
  let watched = null, watching = null, note = "", total = 0, waiting = [];

  /** Adds the waiting events at once. A busy prefix would otherwise block the page. */
  function flush() {
    if (!waiting.length) return;
    // New events would push away what the user reads.
    if (pause.ariaPressed === "true" || hasSelection(list) || list.querySelector("details[open]")) {
      state.textContent = `${counted(total, "event")}. New ones wait while the list is paused, or while an event is open or selected.`;
      return;
    }
    const began = performance.now();
    list.prepend(...waiting.toReversed().map((event) => entry(event, performance.now() - began < COMPARING)));
    while (list.children.length > SHOWN) list.lastChild.remove();
    waiting = [];
    state.textContent = `${counted(total, "event")}${total > SHOWN ? `; the list keeps the last ${SHOWN}` : ""}.${note}`;
  }

  /** Watches a range until the signal. A lost watch continues without a gap at the revision `next`. */
  function open(range, ending, next) {
    if (ending.aborted) return;
    const watcher = watch({ ...range, prev_kv: true, start_revision: String(next ?? 0) }, {
      created: ({ header }) => {
        next ??= Number(header.revision) + 1;
        state.textContent = `Waiting for changes.${note}`;
      },
      events: async (events) => {
        next = Number(events.at(-1).kv.mod_revision) + 1;
        const last = events.slice(-SHOWN).map((event) => ({ ...event, at: new Date() }));
        // Eight digits of Base64 contain the mark of a Kubernetes object.
        await Promise.all(last.flatMap(({ kv, prev_kv: old }) => [kv, old]).map((kv) => prepare(bytesOf(kv?.value?.slice(0, 8)))));
        total += events.length;
        waiting = [...waiting, ...last].slice(-SHOWN);
      },
      compacted: () => {
        next = null;
        list.prepend(h("li", { class: "error" }, "Some events are missing here, because their revisions were compacted."));
      },
      ended: (reason) => {
        state.textContent = reason ? `The watch has ended: ${reason}.` : "The member does not answer. The watch continues when it does.";
        if (!/permission/.test(reason ?? "")) setTimeout(() => open(range, ending, next), PAUSE);
      },
    });
    ending.addEventListener("abort", watcher.close);
  }

  function move(text) {
    if (text === watched) return;
    watched = field.value = text;
    watching?.abort();
    watching = new AbortController();
    state.textContent = note = limitation(session, keyBytes(text));
    for (const range of readable(session, keyBytes(text))) open(range, watching.signal, null);
  }

  move(argument);
  const drawing = setInterval(flush, 250);
  signal.addEventListener("abort", () => {
    clearInterval(drawing);
    watching.abort();
  });
  return { move };
}
