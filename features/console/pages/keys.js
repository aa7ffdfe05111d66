// The tree of keys or the matches of a search on the left, and the selected key or prefix on the right.

import { limitation, mayWrite, readable } from "./access.js";
import { call } from "./api.js";
import { button, h, input, labelled } from "./dom.js";
import { create, remove } from "./edit.js";
import { keyTitle } from "./label.js";
import { search } from "./search.js";
import { address, counted, keyBytes, link, prefixRange } from "./text.js";
import { tree } from "./tree.js";
import { showKey } from "./value.js";

export function keys(main, { argument, ...context }) {
  const { session, signal, fail } = context;
  const branches = tree({ ...context, chosen: (prefix) => describe(prefix) });
  const matches = search({ ...context, closed: () => { branches.element.hidden = false; } });
  const detail = h("section", { class: "card detail", "aria-label": "Selected key" });
  const split = h("div", { class: "split" }, h("div", { class: "card side" }, branches.element, matches.element), detail);
  const field = input("search", { type: "search", "aria-label": "Part of a key", placeholder: "Part of a key", oninput: () => field.value || matches.close() });
  const inValues = input("in-values", { type: "checkbox", onchange: () => field.value && form.requestSubmit() });
  const form = h("form", {
    class: "toolbar",
    role: "search",
    onsubmit: (event) => {
      event.preventDefault();
      if (!field.value) return matches.close();
      branches.element.hidden = true;
      split.classList.remove("chosen");
      matches.start(branches.root(), keyBytes(field.value), inValues.checked);
    },
  }, field, h("button", { type: "submit", class: "primary" }, "Search"), h("span", { class: "choice" }, labelled("Also in values", inValues).reverse()),
    button("Open", () => go(`#keys/${encodeURIComponent(field.value)}`), { title: "Open the key with this name, or the prefix if it ends with a slash" }),
    mayWrite(session) && button("New key", async () => {
      const key = await create(session, selected);
      if (key) go(link(key));
    }));
  main.append(form, split);
  /** The key or prefix on the right, and the means to end its requests. */
  let selected, showing = null;
  signal.addEventListener("abort", () => showing?.abort());

  function go(target) {
    if (location.hash === target) move(decodeURIComponent(target.slice("#keys/".length)));
    else location.hash = target;
  }

  /** Empties the right side for a key or prefix. Returns the signal for its requests. */
  function select(bytes, isKey) {
    showing?.abort();
    [selected, showing] = [bytes, new AbortController()];
    detail.replaceChildren();
    split.classList.toggle("chosen", isKey);
    matches.mark(isKey ? bytes : null);
    branches.mark(isKey ? bytes : null);
    return showing.signal;
  }

  /** Shows a prefix on the right. */
  async function describe(prefix) {
    const own = select(prefix, false), range = prefixRange(prefix);
    // The address of the last key would make a click on that key do nothing.
    history.replaceState(null, "", branches.root().length ? address("keys", branches.root()) : "#keys");
    const page = (name, label) => h("a", { class: "button", href: address(name, prefix) }, label);
    const actions = h("div", { class: "actions" }, page("watch", "Watch"), page("space", "Measure space"), page("backup", "Find deletions"));
    const summary = h("p", { class: "empty" });
    detail.append(h("div", { class: "head" }, prefix.length ? keyTitle(prefix) : h("h2", null, "All keys"), actions), summary);
    try {
      const answers = await Promise.all(readable(session, prefix).map((part) => call("kv/range", { ...part, count_only: true, serializable: !context.hasLeader() }, own)));
      const count = answers.reduce((sum, answer) => sum + Number(answer.count ?? 0), 0);
      summary.textContent = `${counted(count, "key")}.${limitation(session, prefix)}${count ? " Choose one to see its value and history." : ""}`;
      if (!prefix.length || !count || !mayWrite(session, range)) return;
      actions.append(button("Delete all", async () => {
        if (!await remove(session, range, ["del", "--prefix"], prefix)) return;
        branches.refresh(prefix);
        describe(prefix);
      }, { class: "danger" }));
    } catch (error) {
      fail(error, summary);
    }
  }

  function move(text) {
    const key = keyBytes(text);
    if (!text || text.endsWith("/")) {
      matches.close();
      branches.plant(key);
      return describe(key);
    }
    const own = select(key, true);
    detail.append(button("Back to the keys", () => describe(branches.root()), { class: "small back" }));
    showKey(detail, key, { ...context, signal: own, changed: () => branches.refresh(key) });
  }

  move(argument);
  return { move };
}
