// Finds the keys that a TTL of the v2 API would have removed. A put would bring them back without it.

import { readable } from "./access.js";
import { call } from "./api.js";
import { fields } from "./protobuf.js";
import { bytesOf } from "./text.js";

/** Prefix of the records of the v2 API, and that of a node's record, which its path follows. */
const RESERVED = ".etcd-v2/", NODE = `${RESERVED}node`;
/** Numbers of a record's fields. */
const IS_DIRECTORY = 1, EXPIRES = 4;
/** Number of records in one read. */
const PAGE = 2000;

/** Whether a key is a record. Records refer to their own revisions, so a put cannot restore them. */
export const isRecord = (key) => atob(key).startsWith(RESERVED);

/** Returns the nodes with a TTL below the path `top` at a revision, as far as the user may read their records. */
async function nodes(session, top, revision, signal) {
  const found = new Map();
  for (const range of readable(session, bytesOf(btoa(NODE + top)))) {
    for (let key = range.key; key;) {
      const { kvs = [], more } = await call("kv/range", { ...range, key, revision, limit: PAGE, serializable: true }, signal);
      for (const kv of kvs) {
        const record = new Map(fields(bytesOf(kv.value)));
        if (record.get(EXPIRES)) found.set(atob(kv.key).slice(NODE.length), { isDirectory: Boolean(record.get(IS_DIRECTORY)), revision: kv.mod_revision });
      }
      key = more && btoa(`${atob(kvs.at(-1).key)}\0`);
    }
  }
  return found;
}

/**
 * Resolves to a test for pairs below `prefix` at the revision `old`: whether one had a TTL, or was in a directory that had one and
 * has none at the revision `seen`.
 */
export async function expiring(session, prefix, old, seen, signal) {
  const [top] = /^.?[^/]*/s.exec(Array.from(prefix, (byte) => String.fromCharCode(byte)).join(""));
  const then = await nodes(session, top, old, signal), now = then.size ? await nodes(session, top, seen, signal) : then;
  const hasEnded = (directory) => then.get(directory)?.isDirectory && !now.get(directory)?.isDirectory;
  return ({ key, mod_revision: revision }) => {
    const path = atob(key), node = then.get(path);
    // The record of a file counts only if it has the revision of the file.
    return node?.isDirectory === false && node.revision === revision || [...path.matchAll(/\//g)].some(({ index }) => hasEnded(path.slice(0, index)));
  };
}
