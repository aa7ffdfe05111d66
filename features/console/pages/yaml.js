// Writes JSON values as YAML.

const WORDS = /^(true|false|null|yes|no|on|off|y|n)$/i;
const isPlain = (text) => /^[A-Za-z_\/][A-Za-z0-9_\/.@-]*( [A-Za-z0-9_\/.@-]+)*$/.test(text) && !WORDS.test(text);
const isBlock = (text) => text.includes("\n") && !/^\s|[^\S\n]\n|[\u0000-\u0009\u000b-\u001f\u007f-\u009f\u2028\u2029\ufeff]/.test(text);

/** Quotes a text. YAML allows fewer characters in quotes than JSON. */
const quoted = (text) => JSON.stringify(text).replace(/[\u007f-\u009f\u2028\u2029\ufeff]/g,
  (letter) => `\\u${letter.charCodeAt(0).toString(16).padStart(4, "0")}`);
const line = (text) => isPlain(text) ? text : quoted(text);

function scalar(value, indent) {
  if (typeof value !== "string") return JSON.stringify(value);
  if (!isBlock(value)) return line(value);
  const kept = value.endsWith("\n\n") ? "+" : value.endsWith("\n") ? "" : "-";
  const lines = value.replace(/\n$/, "").split("\n");
  return `|${kept}\n${lines.map((part) => part && indent + part).join("\n")}`;
}

/** Returns a value as YAML. */
export function yaml(value, indent = "") {
  const isScalar = (item) => item === null || typeof item !== "object" || !Object.keys(item).length;
  const inner = `${indent}  `;
  if (isScalar(value)) return scalar(value, indent);
  if (Array.isArray(value)) {
    return value.map((item) => `${indent}- ${isScalar(item) ? scalar(item, inner) : yaml(item, inner).trimStart()}`).join("\n");
  }
  return Object.entries(value).map(([name, item]) =>
    `${indent}${line(name)}:${isScalar(item) ? ` ${scalar(item, inner)}` : `\n${yaml(item, inner)}`}`).join("\n");
}
