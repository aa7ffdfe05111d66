// The dialog before each change. It shows the equivalent command. Enter confirms it from a line of text, and Ctrl+Enter from a longer text.

import { button, command, h, patch } from "./dom.js";
import { bytesOf, keyText, number } from "./text.js";

/** Lists the keys that a change affects: some of them in Base64, and the number of all. */
export const affected = (keys, count) => h("ul", { class: "plain affected", tabindex: "0", "aria-label": "Affected keys" },
  keys.map((key) => h("li", null, keyText(bytesOf(key)))), count > keys.length && h("li", null, `and ${number(count - keys.length)} more`));

/**
 * Asks for a confirmation. `act` makes the change and may report its progress. Resolves to whether it was made.
 * `content` is a list of elements. `command` is a text, or a function if it depends on what the user types.
 */
export function ask({ title, text, content = [], command: line, label, dangerous, act }) {
  const message = h("p", { role: "status" });
  const commands = h("div");
  const show = () => line && patch(commands, h("p", { class: "weak" }, "The same on a terminal:"), command(typeof line === "function" ? line() : line));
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
    (dialog.querySelector("input, textarea, select") ?? (dangerous ? stop : start)).focus();
  });
}
