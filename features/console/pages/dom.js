// Creates and updates elements. Strings become text nodes, so keys and values are never interpreted as markup.

const SVG = "http://www.w3.org/2000/svg";
/** Names of the listeners of each element, such as `onclick`. */
const listeners = new WeakMap();

const present = (children) => children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false && child !== "");

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === false || value === null || value === undefined) continue;
    if (name.startsWith("on")) {
      // A result of `false` would cancel the event.
      element[name] = (event) => void value(event);
      listeners.set(element, [...listeners.get(element) ?? [], name]);
    } else element.setAttribute(name, value === true ? "" : value);
  }
  for (const child of present(children)) element.append(child);
  return element;
}

/** Creates an HTML element. Attributes that begin with `on` are listeners. */
export const h = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);

/** Creates an SVG element. */
export const svg = (tag, attributes, ...children) => fill(document.createElementNS(SVG, tag), attributes, children);

/**
 * Gives an element these children, and keeps the present nodes where possible. Focus, selected text and scroll positions
 * therefore survive a refresh. Children correspond by their attribute `data-id`, and otherwise by their order.
 */
export function patch(parent, ...children) {
  const focused = document.activeElement;
  reconcile(parent, present(children).map((child) => child instanceof Node ? child : new Text(child)));
  // An element that moves loses the focus.
  if (focused !== document.activeElement && focused?.isConnected) focused.focus({ preventScroll: true });
}

function reconcile(parent, fresh) {
  const named = new Map(), others = [];
  for (const node of parent.childNodes) {
    if (node.dataset?.id === undefined) others.push(node);
    else named.set(node.dataset.id, node);
  }
  let next = 0;
  const kept = new Set(fresh.map((node) => {
    const old = node.dataset?.id === undefined ? others[next++] : named.get(node.dataset.id);
    return old?.nodeName === node.nodeName ? assimilate(old, node) : node;
  }));
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  let place = parent.firstChild;
  for (const node of kept) {
    if (node === place) place = place.nextSibling;
    else parent.insertBefore(node, place);
  }
}

/** Makes a node equal to a new one. */
function assimilate(old, node) {
  if (old instanceof Text) {
    if (old.data !== node.data) old.data = node.data;
    return old;
  }
  for (const name of old.getAttributeNames()) if (!node.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of node.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  for (const name of [...listeners.get(old) ?? [], ...listeners.get(node) ?? []]) old[name] = node[name];
  listeners.set(old, listeners.get(node));
  reconcile(old, [...node.childNodes]);
  return old;
}

/** Whether the user has selected text in an element. */
export const hasSelection = (element) => !getSelection().isCollapsed && getSelection().containsNode(element, true);

/** Creates a button that ignores clicks while its action runs. */
export const button = (label, action, attributes) => h("button", {
  type: "button",
  ...attributes,
  onclick: async ({ currentTarget: element }) => {
    if (element.hasAttribute("aria-busy")) return;
    element.setAttribute("aria-busy", "true");
    try {
      await action();
    } finally {
      element.removeAttribute("aria-busy");
    }
  },
}, label);

/** Creates a section with a title. `tools` stand next to the title. */
export const card = (title, tools, ...content) => h("section", { class: "card" }, h("div", { class: "head" }, h("h2", null, title), tools), content);

export const weak = (...content) => h("span", { class: "weak" }, content);

/** Creates a label for a state. `level` is `good`, `warning`, `bad` or `accent`. */
export const badge = (text, level) => h("span", { class: "badge", "data-level": level }, text);

/** Shows pairs of a term and its value. */
export const facts = (pairs) => h("dl", { class: "facts" }, pairs.filter(Boolean).map(([term, fact]) => h("div", { "data-id": term }, h("dt", null, term), h("dd", null, fact))));

/** Shows a share between 0 and 1 as a bar. */
export const bar = (share, label, attributes) => h("meter", { value: Math.min(1, share || 0), "aria-label": label, ...attributes });

/** Creates a field for keys and names, which the browser must not correct. */
export const input = (id, attributes) => h("input", { id, autocomplete: "off", spellcheck: "false", autocapitalize: "off", ...attributes });

/** Puts a label in front of a field. */
export const labelled = (text, field) => [h("label", { for: field.id }, text), field];

/** Copies text. Pages without TLS have no clipboard interface, and use the old command. */
export async function copy(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  const take = (event) => {
    event.clipboardData.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", take);
  document.execCommand("copy");
  document.removeEventListener("copy", take);
}

/** Creates a button that copies text. */
export const copier = (label, text, attributes) => h("button", {
  type: "button",
  ...attributes,
  onclick: async ({ currentTarget: element }) => {
    await copy(text);
    element.textContent = "Copied";
    setTimeout(() => { element.textContent = label; }, 2000);
  },
}, label);

/** Shows a command with a button that copies it. */
export const command = (text, label = "Command") =>
  h("div", { class: "command" }, h("code", { tabindex: "0", role: "region", "aria-label": label }, text), copier("Copy", text, { class: "small" }));
