// Lists deletions, and brings their keys back as `ctl undo` does. All requests are the user's own, through the JSON API.

import { limitation, mayRead, mayWrite, readable, readableParts } from "./access.js";
import { call, change, readDeletions } from "./api.js";
import { ask, selection } from "./change.js";
import { ctl } from "./commands.js";
import { button, card, command, h, input, patch } from "./dom.js";
import { expiring, isRecord } from "./expiring.js";
import { keyLabel } from "./label.js";
import { table } from "./table.js";
import { bytesOf, counted, keyBytes, keyText, link, number, prefixRange } from "./text.js";

/** Number of newest and of largest deletions that the list keeps. Expiring leases must not hide a large deletion. */
const KEPT = 1000;
/** Number of keys in one read. */
const PAGE = 2000;
/** Most pairs and digits of Base64 in a transaction. Servers with the default limits accept them. */
const PAIRS_MAX = 128, DIGITS_MAX = 1 << 20;

const after = (key) => btoa(`${atob(key)}\0`);

function commonPrefix(a, b) {
  const end = a.findIndex((byte, place) => byte !== b[place]);
  return end < 0 ? a : a.subarray(0, end);
}

/** Yields the keys of a range at a revision. */
async function* keysAt(range, revision, signal) {
  for (let key = range.key; key;) {
    const { kvs = [], more } = await call("kv/range", { ...range, key, revision, keys_only: true, limit: PAGE, serializable: true }, signal);
    yield* kvs.map((kv) => kv.key);
    key = more && after(kvs.at(-1).key);
  }
}

/** Yields those of `keys` that are not among `others`. Both yield keys in their order. */
async function* without(keys, others) {
  let next = await others.next();
  for await (const key of keys) {
    while (!next.done && atob(next.value) < atob(key)) next = await others.next();
    if (next.value !== key) yield key;
  }
}

/** Returns the keys of a range that `revision` has deleted, that are missing at `seen`, and that the user may write. */
async function restorable(session, range, revision, seen, signal) {
  const found = [], at = (state) => keysAt(range, state, signal);
  for await (const key of without(without(at(revision - 1), at(revision)), at(seen))) if (mayWrite(session, { key }) && !isRecord(key)) found.push(key);
  return found;
}

/** Whether `ctl undo` restores only keys of this deletion. It takes a prefix, so the deletion must have had all keys below it. */
async function hasCommand(session, { prefix, revision, keys, hasRecord }, signal) {
  const range = prefixRange(prefix);
  // Without the v2 API, the command also restores records.
  if (hasRecord || !mayRead(session, range) || !mayWrite(session, range)) return false;
  return Number((await call("kv/range", { ...range, revision: revision - 1, count_only: true, serializable: true }, signal)).count) === keys;
}

/** Puts the pairs whose keys are still missing, and counts the results in `outcome`. */
async function write(pairs, outcome) {
  let refusal = "exists";
  const request = {
    compare: pairs.map(({ key }) => ({ key, target: "VERSION", result: "EQUAL", version: "0" })),
    success: pairs.map(({ key, value, lease }) => ({ request_put: { key, value, lease } })),
  };
  const fits = pairs.length === 1 || pairs.reduce((sum, { key, value = "" }) => sum + 2 * key.length + value.length, 0) <= DIGITS_MAX;
  try {
    if (fits && (await change("kv/txn", request)).succeeded) {
      outcome.restored += pairs.length;
      return;
    }
  } catch (error) {
    if (/lease not found/.test(error.message)) refusal = "ended";
    else if (pairs.length === 1 || !/too many operations|too large/.test(error.message)) throw error;
  }
  // Halving finds the limit of the server, or the keys that it refuses.
  if (pairs.length === 1) outcome[refusal] += 1;
  else for (const half of [pairs.slice(0, pairs.length >> 1), pairs.slice(pairs.length >> 1)]) await write(half, outcome);
}

/** Gives keys of a range their values of a revision, except for the pairs that `hadTtl` names. */
async function restore(range, keys, revision, hadTtl, outcome, report) {
  const wanted = new Set(keys);
  for (let at = 0; at < keys.length;) {
    const { kvs = [] } = await call("kv/range", { ...range, key: keys[at], revision, limit: Math.min(PAIRS_MAX, keys.length - at), serializable: true });
    const pairs = kvs.filter(({ key }) => wanted.has(key));
    const lasting = pairs.filter((pair) => !hadTtl(pair));
    outcome.expiring += pairs.length - lasting.length;
    await write(lasting, outcome);
    at += pairs.length;
    report(`${counted(outcome.restored, "key")} restored…`);
  }
}

/** Undoes a deletion after a preview. Resolves to a text about the result. */
async function undo(deletion, session, signal) {
  const { first, last, prefix, revision } = deletion, old = revision - 1;
  const seen = (await call("kv/range", { key: first, count_only: true }, signal)).header.revision;
  const ranges = readableParts(session, { key: first, range_end: after(last) });
  const found = await Promise.all(ranges.map((range) => restorable(session, range, revision, seen, signal)));
  const keys = found.flat();
  if (!keys.length) return `All keys of this deletion${session.is_root ? "" : " that you may write"} exist again.`;
  const line = await hasCommand(session, deletion, signal) && ctl(session, ["undo", `--to=${old}`, `--seen=${seen}`, "--yes"], [prefix]);
  const hadTtl = await expiring(session, prefix, old, seen, signal);
  const { element, chosen } = selection(keys);
  let outcome = null;
  const isDone = await ask({
    title: `Restore ${counted(keys.length, "key")}?`,
    text: `Revision ${number(revision)} has deleted these keys, and they are still missing. They get their old values and leases. Existing keys stay as they are.`,
    content: element,
    command: () => chosen.size === keys.length && line,
    label: "Restore",
    act: async (report) => {
      if (!chosen.size) throw new Error("Select a key first.");
      const wanted = found.map((part) => part.filter((key) => chosen.has(key)));
      outcome = { restored: 0, exists: 0, ended: 0, expiring: 0 };
      for (const [place, range] of ranges.entries()) await restore(range, wanted[place], old, hadTtl, outcome, report);
    },
  });
  if (!outcome) return "";
  return [`${counted(outcome.restored, "key")} restored${isDone ? "" : " so far"}.`, outcome.exists && `${number(outcome.exists)} skipped, because they exist again.`,
    outcome.ended && `${number(outcome.ended)} skipped, because their leases have ended.`,
    outcome.expiring && `${number(outcome.expiring)} skipped, because a TTL of the v2 API cannot be restored.`].filter(Boolean).join(" ");
}

/** Creates the card with the deletions below the prefix `argument`. `setArchive` takes the `flags` that open the backup, and the member's own `connection`. */
export function deletions({ argument, session, signal, fail }) {
  const prefix = keyBytes(argument);
  const state = h("p", { class: "weak", role: "status" });
  const result = h("p", { role: "status" });
  const older = h("div");
  const field = input("prefix", { type: "search", "aria-label": "Prefix", placeholder: "Prefix; empty for all keys", value: argument });
  const form = h("form", {
    class: "toolbar",
    onsubmit: (event) => {
      event.preventDefault();
      if (field.value === argument) find();
      else location.hash = `#backup/${encodeURIComponent(field.value)}`;
    },
  }, field, h("button", { type: "submit" }, "Find deletions"));
  const undoing = (deletion) => async () => {
    result.textContent = "Comparing the keys…";
    await undo(deletion, session, signal).then((text) => patch(result, text), (error) => fail(error, result));
  };
  const list = table({
    caption: "Deletions",
    id: ({ revision }) => revision,
    order: "Revision",
    columns: [
      { head: "First key", value: ({ first }) => keyText(bytesOf(first)), cell: ({ first }) => h("a", { class: "key", href: link(bytesOf(first)) }, keyLabel(bytesOf(first))) },
      { head: "Deleted keys", isNumber: true, value: ({ keys }) => keys, cell: ({ keys }) => number(keys) },
      { head: "Revision", isNumber: true, value: ({ revision }) => revision, cell: ({ revision }) => number(revision) },
      ...mayWrite(session) ? [{ head: "Changes", cell: (deletion) => deletion.isWritable && button("Undo", undoing(deletion), { class: "small" }) }] : [],
    ],
  });
  let searching = null, archive = null, compacted = 0;
  signal.addEventListener("abort", () => searching.abort());

  function drawOlder() {
    patch(older, compacted > 0 && archive?.flags && [
      h("p", { class: "weak" }, "On this member's machine, and as its user or root, this command lists the deletions of the last 24 hours with their times:"),
      command(ctl(session, ["undo", archive.flags], [prefix], archive.connection), "Command that searches the archive")]);
  }

  async function find() {
    searching?.abort();
    const own = searching = new AbortController();
    let found = new Map(), isShortened = false;
    const add = (events) => {
      for (const { kv } of events) {
        const key = bytesOf(kv.key), revision = Number(kv.mod_revision);
        const known = found.get(revision) ?? { revision, first: kv.key, last: kv.key, prefix: key, keys: 0 };
        found.set(revision, {
          revision,
          // A transaction deletes keys in any order.
          first: atob(kv.key) < atob(known.first) ? kv.key : known.first,
          last: atob(kv.key) > atob(known.last) ? kv.key : known.last,
          prefix: commonPrefix(known.prefix, key),
          keys: known.keys + 1,
          hasRecord: known.hasRecord || isRecord(kv.key),
          isWritable: known.isWritable || mayWrite(session, { key: kv.key }),
        });
      }
      if (found.size <= 4 * KEPT) return;
      const best = (field) => [...found].sort(([, a], [, b]) => b[field] - a[field]).slice(0, KEPT);
      [found, isShortened] = [new Map([...best("revision"), ...best("keys")]), true];
    };
    const drawing = setInterval(() => list.show([...found.values()]), 500);
    patch(state, "Searching the history… ", button("Stop", () => {
      own.abort();
      patch(state, "The search was stopped. Newer deletions are missing.");
    }, { class: "small" }));
    try {
      for (const range of readable(session, prefix)) compacted = await readDeletions(range, add, own.signal);
      const count = isShortened ? "The newest and the largest deletions" : counted(found.size, "deletion");
      const advice = session.allows_changes || !found.size ? "" : " To undo one, use stanchion ctl undo, or start the member with --console-writes.";
      patch(state, `${count}${compacted ? ` since the compaction at revision ${number(compacted)}` : ""}.${limitation(session, prefix)}${advice}`);
      drawOlder();
    } catch (error) {
      fail(error, state);
    }
    clearInterval(drawing);
    list.show([...found.values()]);
  }

  form.append(list.filter);
  find();
  return { element: card("Undo a deletion", form, state, result, list.element, older), setArchive: (found) => drawOlder(archive = found) };
}
