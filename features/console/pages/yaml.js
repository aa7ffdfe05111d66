// Writes JSON values as YAML.

import { entries, scalar as literal, unquoted } from "./json.js";

const WORDS = /^(true|false|null|yes|no|on|off|y|n)$/i;
const isPlain = (text) => /^[A-Za-z_\/][A-Za-z0-9_\/.@-]*( [A-Za-z0-9_\/.@-]+)*$/.test(text) && !WORDS.test(text);
const isBlock = (text) => text.includes("\n") && !/^\s|[^\S\n]\n|[\u0000-\u0009\u000b-\u001f\u007f-\u009f\u2028\u2029\ufeff\p{Cs}]/u.test(text);

/** Quotes a text. YAML allows fewer characters in quotes than JSON. */
const quoted = (text) => JSON.stringify(text).replace(/[\u007f-\u009f\u2028\u2029\ufeff]/g,
  (letter) => `\\u${letter.charCodeAt(0).toString(16).padStart(4, "0")}`);
const line = (text) => isPlain(text) ? text : quoted(text);

function scalar(item, indent) {
  const value = unquoted(item);
  if (typeof value !== "string") return literal(value);
  if (!isBlock(value)) return line(value);
  const kept = value.endsWith("\n\n") ? "+" : value.endsWith("\n") ? "" : "-";
  const lines = value.replace(/\n$/, "").split("\n");
  return `|${kept}\n${lines.map((part) => part && indent + part).join("\n")}`;
}

/** Writes the entries of an object or a list. */
function block(items, indent) {
  const inner = `${indent}  `;
  return items.map(([name, item]) => {
    const nested = entries(item);
    if (typeof name === "number") return `${indent}- ${nested.length ? block(nested, inner).trimStart() : scalar(item, inner)}`;
    return `${indent}${line(name)}:${nested.length ? `\n${block(nested, inner)}` : ` ${scalar(item, inner)}`}`;
  }).join("\n");
}

/** Returns a value as YAML. */
export function yaml(value) {
  const items = entries(value);
  return items.length ? block(items, "") : scalar(value, "");
}
