// The tree of keys on the left, and the selected key or prefix on the right.

import { change, data, call } from "./api.js";
import { ask } from "./change.js";
import { button, failure, h } from "./dom.js";
import { base64Of, bytesOf, counted, encode, etcdctl, keyBytes, keyText, number, prefixRange } from "./text.js";
import { showKey } from "./value.js";

const SLASH = 47;
/** Number of affected keys that are listed before a deletion. */
const LISTED = 100;

export const link = (key) => `#keys/${encodeURIComponent(keyText(key))}`;

export function keys(main, { argument, session, fail, hasLeader }) {
  const field = h("input", { id: "go", type: "search", autocomplete: "off", spellcheck: "false", autocapitalize: "off" });
  const form = h("form", {
    class: "go",
    role: "search",
    onsubmit: (event) => {
      event.preventDefault();
      const target = `#keys/${encodeURIComponent(field.value)}`;
      if (location.hash === target) move(field.value);
      else location.hash = target;
    },
  }, h("label", { for: "go" }, "Key, or prefix that ends with /"), field, h("button", { type: "submit" }, "Open"),
    session.allows_changes && button("New key", () => create(session, keyBytes(field.value), () => { root = null; })));
  const tree = h("nav", { "aria-label": "Tree of keys", class: "tree", onkeydown: steer });
  const detail = h("section", { class: "detail", "aria-label": "Selected key", tabindex: "-1" });
  const split = h("div", { class: "split" }, tree, detail);
  main.append(form, split);
  let root = null;
  let total = 0;
  let shown = null;
  /** Functions that open a branch, by its prefix in Base64. */
  const branches = new Map();

  /** Lists the children of a prefix in `list`, beginning with `from`. */
  async function grow(list, prefix, from) {
    const { children, next, total } = await data("keys", { prefix: base64Of(prefix), from });
    const nodes = children.map((child) => node(prefix, child));
    list.append(...nodes);
    if (next) {
      const more = h("li", null, button("Show more", async () => {
        const last = more.previousElementSibling;
        await grow(list, prefix, next).then(() => more.remove(), (error) => fail(error, more));
        last?.nextElementSibling?.querySelector("a, button")?.focus();
      }, { class: "small" }));
      list.append(more);
    }
    // A single branch has nothing to choose.
    if (!from && nodes.length === 1 && !children[0].is_key) await branches.get(children[0].name)();
    return total;
  }

  function node(prefix, { name, is_key: isKey, keys: count }) {
    const key = bytesOf(name);
    const label = keyText(key.subarray(prefix.length)) || "(the prefix itself)";
    if (isKey) return h("li", null, h("a", { href: link(key), "data-key": name }, label));
    const list = h("ul", { hidden: true });
    const open = async () => {
      toggle.setAttribute("aria-expanded", "true");
      list.hidden = false;
      if (!list.firstChild) await grow(list, key).catch((error) => fail(error, list.appendChild(h("li"))));
    };
    const toggle = button(label, () => {
      describe(key, count);
      if (list.hidden) return open();
      toggle.setAttribute("aria-expanded", "false");
      list.hidden = true;
    }, { "aria-expanded": "false" });
    branches.set(name, open);
    return h("li", null, h("div", { class: "branch" }, toggle, h("span", { class: "weak" }, number(count))), list);
  }

  /** Shows a prefix on the right. */
  function describe(prefix, count) {
    shown?.close();
    shown = null;
    const text = keyText(prefix);
    const remove = session.allows_changes && button("Delete all", async () => {
      if (!await removeRange(session, prefixRange(prefix), ["del", "--prefix"], prefix)) return;
      root = null;
      history.replaceState(null, "", "#keys");
      await move("");
    }, { class: "danger" });
    const hint = count > 0 && h("span", { class: "weak" }, ". Choose one to see its value and history.");
    detail.replaceChildren(h("h2", { class: "key" }, text || "All keys"), h("p", null, counted(count, "key"), hint),
      h("p", { class: "actions" }, h("a", { class: "button", href: `#watch/${encodeURIComponent(text)}` }, "Watch"),
        h("a", { class: "button", href: `#space/${encodeURIComponent(text)}` }, "Measure space"), prefix.length > 0 && count > 0 && remove));
  }

  /** Shows the tree below a prefix. Users without access to all keys begin with what they may read. */
  async function plant(prefix) {
    if (root !== null && keyText(root) === keyText(prefix)) return shown || describe(prefix, total);
    root = prefix;
    branches.clear();
    const list = h("ul");
    const up = h("p", { class: "up" }, prefix.length > 0 && h("a", { href: "#keys" }, "All keys"), prefix.length > 0 && ` / ${keyText(prefix)}`);
    tree.replaceChildren(up, list);
    try {
      total = await grow(list, prefix);
      if (!shown && !split.classList.contains("chosen")) describe(prefix, total);
      if (!total) list.append(h("li", { class: "weak" }, prefix.length ? "No keys below this prefix." : "The cluster has no keys."));
    } catch (error) {
      if (!prefix.length && /permission denied/.test(error.message) && session.readable.length) {
        up.replaceChildren("You may read:");
        list.replaceChildren(...session.readable.map(({ key }) => bytesOf(key)).map((key) =>
          h("li", null, h("a", { href: link(key) }, keyText(key)))));
      } else fail(error, list);
    }
  }

  /** Opens the branches that lead to a key, and marks it. */
  async function reveal(key) {
    for (let end = root.length; end < key.length; end += 1) {
      if (key[end] === SLASH) await branches.get(base64Of(key.subarray(0, end + 1)))?.();
    }
    const item = tree.querySelector(`[data-key="${CSS.escape(base64Of(key))}"]`);
    item?.setAttribute("aria-current", "true");
    item?.scrollIntoView({ block: "nearest" });
  }

  async function move(text) {
    const key = keyBytes(text);
    field.value = text;
    const isPrefix = !key.length || key.at(-1) === SLASH;
    for (const other of tree.querySelectorAll("[aria-current]")) other.removeAttribute("aria-current");
    split.classList.toggle("chosen", !isPrefix);
    if (isPrefix) {
      shown?.close();
      shown = null;
      detail.replaceChildren();
      return plant(key);
    }
    shown?.close();
    const find = async () => {
      if (root === null) await plant(new Uint8Array());
      await reveal(key);
    };
    /** Adds a new key to the tree, or removes a deleted one. */
    const changed = () => {
      root = null;
      return find();
    };
    shown = showKey(detail, key, { session, fail, hasLeader, changed });
    await find();
  }

  /** Moves the focus with the arrow keys. */
  function steer(event) {
    const items = [...tree.querySelectorAll("a, button")].filter((item) => item.offsetParent);
    const at = items.indexOf(document.activeElement);
    const item = items[at];
    const expanded = item?.getAttribute("aria-expanded");
    const target = {
      ArrowDown: () => items[at + 1],
      ArrowUp: () => items[at - 1],
      ArrowRight: () => expanded === "false" ? (item.click(), item) : items[at + 1],
      ArrowLeft: () => expanded === "true" ? (item.click(), item) : item?.closest("ul")?.parentElement.querySelector(".branch button"),
    }[event.key];
    if (!target || at < 0) return;
    event.preventDefault();
    target()?.focus();
  }

  move(argument);
  return { move, close: () => shown?.close() };
}

/** Asks for the key and value of a new key. Calls `created` before it opens the key. */
function create(session, suggested, created) {
  const key = h("input", { id: "new-key", spellcheck: "false", autocapitalize: "off" });
  const value = h("textarea", { id: "new-value", rows: "8", spellcheck: "false" });
  key.value = keyText(suggested);
  return ask({
    title: "New key",
    content: [h("label", { for: "new-key" }, "Key"), key, h("label", { for: "new-value" }, "Value"), value],
    command: () => etcdctl(session.user, ["put"], [keyBytes(key.value), encode(value.value)]),
    label: "Put",
    act: async () => {
      const name = base64Of(keyBytes(key.value));
      const { succeeded } = await change("kv/txn", {
        compare: [{ key: name, target: "VERSION", result: "EQUAL", version: "0" }],
        success: [{ request_put: { key: name, value: base64Of(encode(value.value)) } }],
      });
      if (!succeeded) throw new Error("The key exists already. Open it to change its value.");
      created();
      location.hash = link(keyBytes(key.value));
    },
  });
}

/** Deletes a range after it has listed the affected keys. `words` and `key` form the command. */
export async function removeRange(session, range, words, key) {
  const list = h("div", { class: "affected" });
  let title = "Delete?";
  try {
    const { kvs = [], count = "0" } = await call("kv/range", { ...range, keys_only: true, limit: String(LISTED) });
    title = `Delete ${counted(count, "key")}?`;
    const rest = Number(count) - kvs.length;
    list.append(h("ul", { class: "plain", tabindex: "0", "aria-label": "Affected keys" },
      kvs.map((kv) => h("li", null, keyText(bytesOf(kv.key)))), rest > 0 && h("li", null, `and ${number(rest)} more`)));
  } catch (error) {
    list.append(failure(error));
  }
  return ask({
    title,
    content: [list],
    command: etcdctl(session.user, words, [key]),
    label: "Delete",
    dangerous: true,
    act: () => change("kv/deleterange", range),
  });
}
