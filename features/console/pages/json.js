// Reads JSON without changing it. `JSON.parse` rounds large numbers, reorders names and drops repeated ones.

/** Deepest nesting that is shown as a structure. */
const DEPTH_MAX = 100;
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[^\s"{}[\],:]+|[{}[\]]/g;

/** A string, number or word as it is written. */
export class Literal {
  constructor(text) {
    this.text = text;
  }
}

/** An object with at least one member. `items` has names and values in turn. */
class Members {
  constructor(items) {
    this.items = items;
  }
}

/** Returns the structure of a JSON text, or undefined for other texts. */
export function parse(text) {
  try {
    JSON.parse(text);
  } catch {
    return undefined;
  }
  const outer = [];
  let items = [];
  for (const token of text.match(TOKEN)) {
    if (token === "{" || token === "[") {
      if (outer.push(items) > DEPTH_MAX) return undefined;
      items = [];
    } else if (token === "}" || token === "]") {
      const closed = token === "]" ? items : items.length ? new Members(items) : {};
      items = outer.pop();
      items.push(closed);
    } else items.push(new Literal(token));
  }
  return items[0];
}

/** Returns a string of `parse` as a string of JavaScript. Other values stay. */
export const unquoted = (value) => value instanceof Literal && value.text[0] === '"' ? JSON.parse(value.text) : value;

/** Returns the pairs of name and value in an object or a list. Values of JavaScript are accepted, too. */
export function entries(value) {
  if (Array.isArray(value)) return [...value.entries()];
  if (value instanceof Members) return Array.from({ length: value.items.length / 2 }, (_, at) => [unquoted(value.items[2 * at]), value.items[2 * at + 1]]);
  return value === null || typeof value !== "object" || value instanceof Literal ? [] : Object.entries(value);
}

/** Writes a value that has no entries. */
export const scalar = (value) => value instanceof Literal ? value.text : JSON.stringify(value);

/** Writes a result of `parse` with indentation. */
export function pretty(value, indent = "") {
  const inner = `${indent}  `;
  if (value instanceof Members) {
    const lines = [];
    for (let at = 0; at < value.items.length; at += 2) lines.push(`${inner}${value.items[at].text}: ${pretty(value.items[at + 1], inner)}`);
    return `{\n${lines.join(",\n")}\n${indent}}`;
  }
  if (!Array.isArray(value) || !value.length) return scalar(value);
  return `[\n${value.map((item) => inner + pretty(item, inner)).join(",\n")}\n${indent}]`;
}
