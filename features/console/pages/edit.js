// The dialogs that put and delete keys.

import { mayRead } from "./access.js";
import { call, change } from "./api.js";
import { LISTED, affected, ask } from "./change.js";
import { code } from "./code.js";
import { ctl } from "./commands.js";
import { difference } from "./diff.js";
import { h, input, labelled } from "./dom.js";
import { forms } from "./forms.js";
import { keyLabel } from "./label.js";
import { base64Of, bytesOf, counted, editable, encode, keyBytes, keyText, number, utf8 } from "./text.js";

/**
 * Asks before it puts `value()`. `seen` is the pair that the user has looked at, or null for a missing key. If another client changes
 * the key meanwhile, the dialog shows that change and needs a second confirmation. A lease remains.
 */
function replace(session, key, seen, value, { content, ...question }) {
  const name = base64Of(key);
  const conflict = h("div");
  const overwrites = input("overwrites", { type: "checkbox" });
  let newer;
  const act = async () => {
    const expected = overwrites.checked ? newer : seen;
    const { succeeded, responses } = await change("kv/txn", {
      compare: [{ key: name, target: "MOD", result: "EQUAL", mod_revision: expected?.mod_revision ?? "0" }],
      success: [{ request_put: { key: name, value: base64Of(value()), ignore_lease: expected !== null } }],
      failure: [{ request_range: { key: name } }],
    });
    if (succeeded) return;
    newer = responses[0].response_range.kvs?.[0] ?? null;
    overwrites.checked = false;
    conflict.replaceChildren(h("h3", null, "Change of the other client"),
      newer ? difference(bytesOf(seen?.value), bytesOf(newer.value)) : h("p", null, "It has deleted the key."),
      h("p", { class: "choice" }, labelled("Replace that change", overwrites).reverse()));
    throw new Error("Nothing was written, because the key has changed since you opened it.");
  };
  const command = () => ctl(session, seen ? ["put", "--ignore-lease"] : ["put"], [key, value()]);
  return ask({ ...question, content: [content, conflict], command, difference: "also replaces a change of another client", act });
}

/** Returns why bytes are no JSON, or null. */
function jsonMistake(bytes) {
  try {
    JSON.parse(utf8(bytes) ?? "");
    return null;
  } catch (error) {
    return error.message;
  }
}

/** Lets the user change the value of a pair, which must be UTF-8. */
export function edit(session, key, seen) {
  const { text, read, note } = editable(utf8(bytesOf(seen.value)));
  const warning = h("p", { class: "error", role: "status" });
  // A number or a quoted word is seldom meant as JSON.
  const wasJson = /^\s*[[{]/.test(text) && !jsonMistake(bytesOf(seen.value));
  const warn = () => {
    const mistake = wasJson && jsonMistake(read(field.value));
    warning.textContent = mistake ? `The value is no longer valid JSON: ${mistake}` : "";
  };
  const field = h("textarea", { id: "value", rows: "14", spellcheck: "false", oninput: warn });
  field.value = text;
  const content = [labelled(keyLabel(key), field), warning, note && h("p", { class: "weak" }, note)];
  return replace(session, key, seen, () => read(field.value), { title: "Edit the value", content, label: "Put" });
}

/** Gives a key the value of its pair `old` again. */
export function restore(session, key, seen, old) {
  const value = bytesOf(old.value);
  const title = `Restore the value of revision ${number(old.mod_revision)}?`;
  return replace(session, key, seen, () => value, { title, content: code(forms(value)[0]).element, label: "Restore" });
}

/** Asks for the key and value of a new key. Resolves to the key, or to null. */
export async function create(session, suggested) {
  const key = input("new-key");
  const value = h("textarea", { id: "new-value", rows: "8", spellcheck: "false" });
  key.value = keyText(suggested);
  const isCreated = await ask({
    title: "New key",
    content: [labelled("Key", key), labelled("Value", value)],
    command: () => ctl(session, ["put"], [keyBytes(key.value), encode(value.value)]),
    difference: "also replaces an existing key",
    label: "Put",
    act: async () => {
      const name = base64Of(keyBytes(key.value));
      const { succeeded } = await change("kv/txn", {
        compare: [{ key: name, target: "VERSION", result: "EQUAL", version: "0" }],
        success: [{ request_put: { key: name, value: base64Of(encode(value.value)) } }],
      });
      if (!succeeded) throw new Error("The key exists already. Open it to change its value.");
    },
  });
  return isCreated ? keyBytes(key.value) : null;
}

/** Deletes a range after it has listed the affected keys. `words` and `key` form the command. */
export async function remove(session, range, words, key) {
  let title = "Delete?", content;
  try {
    if (!mayRead(session, range)) throw new Error("Your roles do not permit a list of the affected keys.");
    const { kvs = [], count = "0" } = await call("kv/range", { ...range, keys_only: true, limit: String(LISTED) });
    title = `Delete ${counted(count, "key")}?`;
    content = affected(kvs.map((kv) => kv.key), Number(count));
  } catch (error) {
    content = h("p", { class: "error" }, error.message);
  }
  return ask({ title, content, command: ctl(session, words, [key]), label: "Delete", dangerous: true, act: () => change("kv/deleterange", range) });
}
