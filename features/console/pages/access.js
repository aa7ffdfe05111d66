// What the user's roles permit. The server checks each request; the pages use this to offer only what can work.

import { prefixRange } from "./text.js";

/** An end behind all keys. Keys are compared as strings with one character for each byte. */
const LAST = "\u0100";

/** Returns the first key and the end of a range of the API. */
function bounds({ key, range_end: end }) {
  const first = atob(key ?? "") || "\0";
  return [first, !end ? `${first}\0` : end === "AA==" ? LAST : atob(end)];
}

/** Returns the ranges of the permissions of a kind in order. Those that touch each other are one. */
function permitted(session, kind) {
  if (session.is_root) return [["\0", LAST]];
  const merged = [];
  for (const [first, end] of session.permissions.filter((permission) => permission[kind]).map(bounds).sort(([a], [b]) => a < b ? -1 : 1)) {
    const last = merged.at(-1);
    if (!last || last[1] < first) merged.push([first, end]);
    else if (last[1] < end) last[1] = end;
  }
  return merged;
}

function covers(session, kind, range) {
  const [first, end] = bounds(range);
  return permitted(session, kind).some(([from, to]) => from <= first && end <= to);
}

export const mayRead = (session, range) => covers(session, "read", range);
/** Whether the console may change a range for the user. Without a range: whether it may change any key. */
export const mayWrite = (session, range) => session.allows_changes && (range ? covers(session, "write", range) : permitted(session, "write").length > 0);
/** Whether the console may change members, users and roles for the user. */
export const mayAdminister = (session) => session.allows_changes && session.is_root;

/** Returns the ranges below a prefix that the user may read. */
export const readable = (session, prefix) => readableParts(session, prefixRange(prefix));

/** Returns the parts of a range that the user may read. */
export function readableParts(session, range) {
  const [first, end] = bounds(range);
  return permitted(session, "read").map(([from, to]) => [from > first ? from : first, to < end ? to : end]).filter(([from, to]) => from < to)
    .map(([from, to]) => ({ key: btoa(from), range_end: btoa(to === LAST ? "\0" : to) }));
}

/** Returns a sentence for a user who may not read all keys below a prefix, and otherwise an empty text. */
export function limitation(session, prefix) {
  if (mayRead(session, prefixRange(prefix))) return "";
  return readable(session, prefix).length ? " Only keys that your roles permit are included." : " Your roles permit no key here.";
}
