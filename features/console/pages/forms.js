// The forms in which a value can be shown.

import { Literal, parse, pretty } from "./json.js";
import { kubernetes } from "./protobuf.js";
import { hexDump, utf8 } from "./text.js";
import { yaml } from "./yaml.js";

/**
 * Returns the forms of a value, the best one first. Each has a `label`, a function `text`, and a `language` if it has
 * colours. Objects also have their `structure`. `prepare` must have loaded the names of Kubernetes' fields.
 */
export function forms(bytes) {
  const text = utf8(bytes);
  const parsed = text === null ? undefined : parse(text);
  const object = parsed instanceof Literal ? undefined : parsed;
  const resource = kubernetes(bytes);
  return [
    resource && { label: "Kubernetes", language: "yaml", structure: resource, text: () => yaml(resource) },
    object && { label: "JSON", language: "json", structure: object, text: () => pretty(object) },
    object && { label: "YAML", language: "yaml", text: () => yaml(object) },
    text !== null && { label: "Text", text: () => text },
    { label: "Hex", text: () => hexDump(bytes, matchMedia("(max-width: 50rem)").matches ? 8 : 16) },
  ].filter(Boolean);
}

/** Returns two values as texts of the best form in which they differ, or null if their bytes are equal. */
export function comparable(before, after) {
  const others = forms(after);
  for (const form of forms(before)) {
    const other = others.find(({ label }) => label === form.label);
    const texts = other && [form.text(), other.text()];
    if (texts && texts[0] !== texts[1]) return texts;
  }
  return null;
}
