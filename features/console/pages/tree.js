// The tree of keys. It loads a level when the user opens its branch.

import { limitation } from "./access.js";
import { parts } from "./api.js";
import { button, h, patch, weak } from "./dom.js";
import { keyLabel } from "./label.js";
import { base64Of, bytesOf, link, number } from "./text.js";

const SLASH = 47;
/** Number of children that are loaded at once. */
const CHILDREN = 200;

/** Creates the tree. `chosen` is called with the prefix of a branch that the user clicks. */
export function tree({ session, signal, chosen }) {
  const element = h("nav", { "aria-label": "Tree of keys", class: "tree", onkeydown: steer });
  /** The loaded levels by their prefix in Base64: `children`, `hasMore`, the `source` of further children, and an `error`. */
  const levels = new Map();
  const opened = new Set();
  let root = null, marked = null;

  /** Loads a level until it has `wanted` children. */
  async function grow(level, wanted) {
    try {
      while (level.hasMore && level.children.length < wanted) {
        const { value } = await level.source.next();
        level.hasMore = value !== undefined && !value.isLast;
        for (const child of value?.children ?? []) {
          // Two permissions may lie in the same branch.
          const last = level.children.at(-1);
          if (last?.name === child.name && last.is_key === child.is_key) last.keys += child.keys;
          else level.children.push(child);
        }
      }
    } catch (error) {
      Object.assign(level, { error, hasMore: false });
    }
  }

  /** Loads a level, or loads it again with at least as many children. */
  async function load(name) {
    const level = { children: [], hasMore: true, source: parts("keys", session, bytesOf(name), {}, signal) };
    await grow(level, Math.max(CHILDREN, levels.get(name)?.children.length ?? 0));
    const isNew = !levels.has(name);
    levels.set(name, level);
    draw();
    // A single branch has nothing to choose.
    if (isNew && level.children.length === 1 && !level.children[0].is_key) await open(level.children[0].name);
  }

  async function open(name) {
    opened.add(name);
    draw();
    await load(name);
  }

  function toggle(name) {
    chosen(bytesOf(name));
    if (opened.delete(name)) draw();
    else open(name);
  }

  function list(name) {
    const level = levels.get(name), length = bytesOf(name).length;
    if (!level) return null;
    const item = ({ name: child, is_key: isKey, keys }) => {
      const key = bytesOf(child), label = key.length > length ? keyLabel(key.subarray(length)) : "(the prefix itself)";
      if (isKey) return h("li", { "data-id": child }, h("a", { href: link(key), "data-key": child, "aria-current": child === marked && "true" }, label));
      return h("li", { "data-id": `${child} branch` },
        h("div", { class: "branch" }, h("button", { type: "button", "aria-expanded": String(opened.has(child)), onclick: () => toggle(child) }, label), weak(number(keys))),
        opened.has(child) && list(child));
    };
    const more = async () => {
      const count = level.children.length, items = document.activeElement.closest("ul");
      await grow(level, count + CHILDREN);
      draw();
      items?.children[count]?.querySelector("a, button")?.focus();
    };
    const none = limitation(session, bytesOf(name)) || (name ? "No keys below this prefix." : "The cluster has no keys.");
    return h("ul", null, level.children.map(item), level.hasMore && h("li", null, button("Show more", more, { class: "small" })),
      level.error ? h("li", { class: "error" }, level.error.message) : !level.children.length && h("li", { class: "weak" }, none));
  }

  function draw() {
    patch(element, root && h("p", { class: "up" }, h("a", { href: "#keys" }, "All keys"), " / ", keyLabel(bytesOf(root))), list(root));
  }

  /** Shows the tree below a prefix. */
  function plant(prefix) {
    root = base64Of(prefix);
    draw();
    return load(root);
  }

  /** Returns the prefixes in Base64 of all levels that may lead to a key. */
  const pathTo = (key) => [root, ...[...key.keys()].filter((end) => key[end] === SLASH && end >= bytesOf(root).length).map((end) => base64Of(key.subarray(0, end + 1)))];

  /** Loads the levels above a key again, after it was created or deleted. */
  const refresh = (key) => Promise.all(pathTo(key).filter((name) => levels.has(name)).map(load));

  /** Marks a key, or none, and opens the branches that lead to it. */
  async function mark(key) {
    const name = marked = key && base64Of(key);
    if (key && (root === null || !atob(name).startsWith(atob(root)))) root = "";
    draw();
    if (!key) return;
    const find = () => element.querySelector(`[data-key="${CSS.escape(name)}"]`);
    for (const level of pathTo(key)) {
      if (find() || marked !== name) break;
      opened.add(level);
      await load(level);
    }
    find()?.scrollIntoView({ block: "nearest" });
  }

  /** Moves the focus with the arrow keys. */
  function steer(event) {
    const items = [...element.querySelectorAll("a, button")];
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

  return { element, plant, refresh, mark, root: () => bytesOf(root ?? "") };
}
