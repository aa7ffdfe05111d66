// One key: its value in several forms, and its history. The view follows the changes of the key.

import { mayRead, mayWrite, readable } from "./access.js";
import { call, watch } from "./api.js";
import { code } from "./code.js";
import { button, copier, facts, h, hasSelection, patch } from "./dom.js";
import { edit, remove, restore } from "./edit.js";
import { forms } from "./forms.js";
import { deletedValues, history } from "./history.js";
import { keyLabel, keyTitle } from "./label.js";
import { prepare } from "./protobuf.js";
import { base64Of, bytesOf, leaseText, link, number, size, time, utf8 } from "./text.js";

/** Pause before a value is loaded again after an error, in milliseconds. */
const PAUSE = 3000;
/** Shortest time between two updates of the view, in milliseconds. */
const INTERVAL = 250;
/** Number of keys that are suggested for one that does not exist. */
const SUGGESTED = 20;
const HISTORY = "History";

/** Shows a key in `element` until the signal. Calls `changed` when the key is created or deleted. */
export function showKey(element, key, { session, signal, fail, hasLeader, changed }) {
  const name = base64Of(key);
  const actions = h("div", { class: "actions" });
  const notice = h("p", { class: "weak notice", role: "status" });
  const body = h("div");
  const summary = h("div");
  const tabs = h("div", { role: "tablist", "aria-label": "Form of the value" });
  const panel = h("div", { role: "tabpanel", id: "panel" });
  element.append(h("div", { class: "head" }, keyTitle(key), actions), body);
  if (!mayRead(session, { key: name })) return body.append(h("p", { class: "empty" }, "Permission denied: your roles do not include this key."));
  body.before(notice);

  /** The pair on the page, and the newest known one. Each is null if the key does not exist, and undefined at first. */
  let shown, latest;
  /** The forms of the shown value, the label of the chosen tab, and its content. */
  let offered = [], chosen = null, view = null;
  let watcher = null, retry = null;

  const mayChange = () => mayWrite(session, { key: name });
  /** Opens a dialog, and shows the user's own change at once. */
  const changing = (dialog) => async () => {
    if (!await dialog()) return;
    getSelection().empty();
    await load();
    if (shown && chosen === HISTORY) choose(HISTORY);
  };
  const context = { signal, fail, restoration: (old) => mayChange() && button("Restore", changing(() => restore(session, key, shown, old)), { class: "small" }) };

  async function load() {
    clearTimeout(retry);
    try {
      // Without a leader, only this member's own data can be read.
      const serializable = !hasLeader();
      const { kvs, header } = await call("kv/range", { key: name, serializable }, signal);
      await prepare(bytesOf(kvs?.[0].value));
      if (signal.aborted) return;
      notice.textContent = serializable ? "This value may be old, because the cluster has no leader." : "";
      latest = kvs?.[0] ?? null;
      update();
      follow(Number(header.revision) + 1);
    } catch (error) {
      if (error.isSilence) notice.textContent = "The member does not answer. This value may be old.";
      else fail(error, notice);
      if (!error.isDenied) loadLater();
    }
  }

  function loadLater() {
    if (!signal.aborted) retry = setTimeout(load, PAUSE);
  }

  function follow(revision) {
    watcher?.close();
    watcher = watch({ key: name, start_revision: String(revision) }, {
      events: async (events) => {
        const { type, kv } = events.at(-1);
        await prepare(bytesOf(kv.value));
        latest = type === "DELETE" ? null : kv;
        notice.textContent = `Changed at ${time(new Date())}.${hasSelection(body) ? " The new value appears when you end your selection." : ""}`;
      },
      ended: loadLater,
    });
  }

  function update() {
    if (latest === undefined || (shown !== undefined && (latest?.mod_revision === shown?.mod_revision || hasSelection(body)))) return;
    const before = shown;
    shown = latest;
    if (before !== undefined && !before !== !shown) changed();
    if (!shown) return showMissing();
    if (!before) body.replaceChildren(summary, tabs, panel);
    const value = bytesOf(shown.value), text = utf8(value), lease = shown.lease && leaseText(shown.lease);
    patch(summary, facts([["Size", size(value.length)], ["Version", number(shown.version)], ["Changed at revision", number(shown.mod_revision)],
      ["Created at revision", number(shown.create_revision)], lease && ["Lease", h("a", { href: `#leases/${lease}` }, lease)]]));
    patch(actions, text !== null && copier("Copy the value", text, { "data-id": "copy" }),
      mayChange() && text !== null && button("Edit", changing(() => edit(session, key, shown)), { "data-id": "edit" }),
      mayChange() && button("Delete", changing(() => remove(session, { key: name }, ["del"], key)), { class: "danger", "data-id": "delete" }));
    offered = forms(value);
    const form = offered.find(({ label }) => label === chosen);
    if (before && chosen === HISTORY) view.changed(shown);
    else if (before && form) view.show(form);
    else choose(offered[0].label);
    drawTabs();
  }

  function choose(label) {
    chosen = label;
    view = label === HISTORY ? history(shown, context) : code(offered.find((form) => form.label === label));
    panel.setAttribute("aria-labelledby", `tab-${label}`);
    panel.replaceChildren(view.element);
    drawTabs();
  }

  function drawTabs() {
    const labels = [...offered.map(({ label }) => label), HISTORY];
    patch(tabs, labels.map((label, place) => h("button", {
      type: "button", role: "tab", id: `tab-${label}`, "data-id": label, "aria-controls": "panel",
      "aria-selected": String(label === chosen), tabindex: label === chosen ? "0" : "-1",
      onclick: () => choose(label),
      onkeydown: (event) => {
        const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
        if (!step) return;
        const next = (place + step + labels.length) % labels.length;
        choose(labels[next]);
        tabs.children[next].focus();
      },
    }, label)));
  }

  /** Shows longer keys and earlier values of a key that does not exist. */
  async function showMissing() {
    const longer = h("div");
    actions.replaceChildren();
    body.replaceChildren(h("p", null, "This key does not exist."), longer, h("h3", null, "Earlier values"), ...deletedValues(name, context));
    try {
      const { kvs = [] } = await call("kv/range", { ...readable(session, key)[0], keys_only: true, serializable: true, limit: String(SUGGESTED) }, signal);
      const items = kvs.map((kv) => bytesOf(kv.key)).map((other) => h("li", null, h("a", { href: link(other) }, keyLabel(other))));
      if (items.length) longer.append(h("h3", null, "Keys that begin with it"), h("ul", { class: "plain keys" }, items));
    } catch (error) {
      fail(error, longer);
    }
  }

  const timer = setInterval(update, INTERVAL);
  signal.addEventListener("abort", () => {
    clearInterval(timer);
    clearTimeout(retry);
    watcher?.close();
  });
  load();
}
