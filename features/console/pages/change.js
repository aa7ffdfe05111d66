// The dialog before each change. It shows the equivalent command. Enter confirms it from a line of text, and Ctrl+Enter from a longer text.

import { button, command, h, input, labelled, patch } from "./dom.js";
import { keyLabel } from "./label.js";
import { bytesOf, number } from "./text.js";

/** Number of keys that a dialog lists at once. */
export const LISTED = 100;

/** Lists the keys that a change affects: some of them in Base64, and the number of all. */
export const affected = (keys, count) => h("ul", { class: "plain affected", tabindex: "0", "aria-label": "Affected keys" },
  keys.map((key) => h("li", null, keyLabel(bytesOf(key)))), count > keys.length && h("li", null, `and ${number(count - keys.length)} more`));

/** Lets the user deselect keys in Base64. Returns the `element`, and the set of the `chosen` keys. */
export function selection(keys) {
  const chosen = new Set(keys), boxes = [];
  const list = h("ul", { class: "plain affected", "aria-label": "Affected keys" });
  const count = h("span", { class: "weak", role: "status" });
  const box = (label, some) => {
    const field = input(`choice-${boxes.length}`, { type: "checkbox", oninput: () => {
      for (const key of some) chosen[field.checked ? "add" : "delete"](key);
      draw();
    } });
    boxes.push([field, some]);
    return labelled(label, field).reverse();
  };
  const more = button("Show more", extend, { class: "small" });
  const element = h("div", null, h("p", { class: "choice" }, box("All keys", keys), count), list, more);

  function draw() {
    for (const [field, some] of boxes) {
      field.checked = some.every((key) => chosen.has(key));
      field.indeterminate = !field.checked && some.some((key) => chosen.has(key));
    }
    count.textContent = `${number(chosen.size)} of ${number(keys.length)} selected`;
  }

  function extend() {
    const shown = list.children.length;
    list.append(...keys.slice(shown, shown + LISTED).map((key) => h("li", { class: "choice" }, box(keyLabel(bytesOf(key)), [key]))));
    more.hidden = list.children.length === keys.length;
    draw();
  }

  extend();
  return { element, chosen };
}

/**
 * Asks for a confirmation. `act` makes the change and may report its progress. Resolves to whether it was made.
 * `content` is a list of elements. `command` is a text, or a function if it depends on what the user types. It may be missing.
 * `difference` tells what the command does differently.
 */
export function ask({ title, text, content = [], command: line, difference, label, dangerous, act }) {
  const message = h("p", { role: "status" });
  const commands = h("div");
  const show = () => {
    const typed = typeof line === "function" ? line() : line;
    patch(commands, typed && [h("p", { class: "weak" }, difference ? `On a terminal, where it ${difference}:` : "The same on a terminal:"), command(typed)]);
  };
  return new Promise((resolve) => {
    let changed = false;
    const stop = button("Cancel", () => dialog.close());
    const start = button(label, async () => {
      start.disabled = true;
      message.className = "";
      try {
        await act((progress) => { message.textContent = progress; });
        changed = true;
        dialog.close();
      } catch (error) {
        message.className = "error";
        message.textContent = error.message;
        start.disabled = false;
        start.scrollIntoView({ block: "nearest" });
      }
    }, { class: dangerous ? "danger" : "primary" });
    const dialog = h("dialog", {
      "aria-labelledby": "question",
      oninput: show,
      onkeydown: (event) => {
        const confirms = event.key === "Enter" && (event.target.matches("input:not([type=checkbox])") || (event.target.matches("textarea") && (event.ctrlKey || event.metaKey)));
        if (!confirms || start.disabled) return;
        event.preventDefault();
        start.click();
      },
      onclose: () => {
        dialog.remove();
        resolve(changed);
      },
    },
      h("h2", { id: "question" }, title), text && h("p", null, text), content,
      commands, message, h("p", { class: "actions" }, start, stop));
    show();
    document.body.append(dialog);
    dialog.showModal();
    // Enter must not delete anything by mistake.
    (dialog.querySelector("input:not([type=checkbox]), textarea, select") ?? (dangerous ? stop : start)).focus();
  });
}
