// Compares two values: by lines, or by the fields of their objects.

import { h, weak } from "./dom.js";
import { visible } from "./code.js";
import { comparable, forms } from "./forms.js";
import { entries, scalar } from "./json.js";
import { counted } from "./text.js";

/** Number of equal lines that are shown around a change. */
const CONTEXT = 3;
/** Most added and removed lines that are searched for. Beyond it, the changed part is shown as replaced. */
const EDITS_MAX = 1000;
/** Most lines that are shown. */
const LINES_MAX = 2000;
/** Longest line that is shown completely, in characters. */
const LINE_MAX = 2000;

const signed = (sign, texts) => texts.map((text) => ({ sign, text }));

/** Returns the lines of both texts. `sign` is `-` for the old text, `+` for the new one, and a space for both. */
export function compareLines(before, after) {
  const a = before.split("\n"), b = after.split("\n");
  let start = 0, end = 0;
  while (start < a.length && start < b.length && a[start] === b[start]) start += 1;
  while (end < a.length - start && end < b.length - start && a.at(-1 - end) === b.at(-1 - end)) end += 1;
  const old = a.slice(start, a.length - end), fresh = b.slice(start, b.length - end);
  const middle = shortestEdit(old, fresh) ?? [...signed("-", old), ...signed("+", fresh)];
  return [...signed(" ", a.slice(0, start)), ...middle, ...signed(" ", a.slice(a.length - end))];
}

/** Myers' algorithm. `rounds[d][i]` is the furthest line of `a` after `d` edits, of which `i` are removals. */
function shortestEdit(a, b) {
  const rounds = [];
  const isAddition = (d, i) => i === 0 || (i < d && rounds[d - 1][i - 1] < rounds[d - 1][i]);
  const start = (d, i) => d === 0 ? 0 : isAddition(d, i) ? rounds[d - 1][i] : rounds[d - 1][i - 1] + 1;
  const trace = (d, i) => {
    const parts = [];
    for (; ; d -= 1) {
      const x = start(d, i);
      parts.push(signed(" ", a.slice(x, rounds[d][i])));
      if (d === 0) return parts.reverse().flat();
      if (isAddition(d, i)) parts.push({ sign: "+", text: b[x + d - 2 * i - 1] });
      else {
        parts.push({ sign: "-", text: a[x - 1] });
        i -= 1;
      }
    }
  };
  for (let d = 0; d <= EDITS_MAX; d += 1) {
    rounds.push(new Int32Array(d + 1));
    for (let i = 0; i <= d; i += 1) {
      let x = start(d, i), y = x + d - 2 * i;
      for (; x < a.length && y < b.length && a[x] === b[y]; x += 1) y += 1;
      rounds[d][i] = x;
      if (x === a.length && y === b.length) return trace(d, i);
    }
  }
  return null;
}

/** Cuts a long text to `length` characters around the first place at which it differs from another one. */
export function around(text, other, length) {
  if (text.length <= length) return text;
  let place = 0;
  while (place < text.length && text[place] === other[place]) place += 1;
  const from = Math.max(0, place - (length >> 2));
  return `${from ? "…" : ""}${text.slice(from, from + length)}${from + length < text.length ? "…" : ""}`;
}

/** Shows the changed lines of two values with the lines around them. */
export function difference(before, after) {
  const texts = comparable(before, after);
  if (!texts) return h("p", null, weak("The value is the same."));
  const all = compareLines(...texts);
  const isNear = new Uint8Array(all.length);
  all.forEach(({ sign }, place) => sign !== " " && isNear.fill(1, Math.max(0, place - CONTEXT), place + CONTEXT + 1));
  const lines = all.flatMap((line, place) => isNear[place] ? [line] : place === 0 || isNear[place - 1] ? [{ sign: " ", text: "…" }] : []);
  const show = ({ sign, text }, place) => {
    const opposite = lines[place + (sign === "-" ? 1 : -1)]?.text ?? "";
    return h("span", { class: { "+": "added", "-": "removed" }[sign] ?? "same" }, `${sign} `, visible(around(text, opposite, LINE_MAX)), "\n");
  };
  return h("pre", { class: "difference", tabindex: "0", role: "group", "aria-label": "Difference" }, lines.slice(0, LINES_MAX).map(show),
    lines.length > LINES_MAX && weak(`and ${counted(lines.length - LINES_MAX, "more line")}`));
}

/** Returns the texts of all fields of an object by their paths, such as `spec.ports[0].name`. */
function flatten(value, path, found) {
  const inner = entries(value);
  if (!inner.length) found.set(path, scalar(value));
  for (const [name, item] of inner) flatten(item, typeof name === "number" ? `${path}[${name}]` : `${path}${path && "."}${name}`, found);
  return found;
}

/** Returns the fields that differ between two objects, each with `path`, `old` and `fresh`. Other values have none. */
export function changedFields(before, after) {
  const structures = [before, after].map((bytes) => forms(bytes)[0].structure);
  if (!structures.every(Boolean)) return [];
  const [old, fresh] = structures.map((structure) => flatten(structure, "", new Map()));
  const paths = [...new Set([...fresh.keys(), ...old.keys()])].filter((path) => old.get(path) !== fresh.get(path));
  return paths.map((path) => ({ path, old: old.get(path), fresh: fresh.get(path) }));
}
