// Leases with their remaining time and keys.

import { mayWrite } from "./access.js";
import { call, change, data, repeat } from "./api.js";
import { affected, ask } from "./change.js";
import { ctl } from "./commands.js";
import { bar, button, card, h, patch, weak } from "./dom.js";
import { keyLabel } from "./label.js";
import { table } from "./table.js";
import { bytesOf, counted, duration, encode, keyText, leaseId, link, number } from "./text.js";

/** Shortest interval between two updates, in milliseconds. */
const INTERVAL = 5000;
/** Number of leases that are loaded without a request for more. Each needs a request to the leader. */
const LEASES = 2000;
/** Number of keys that are listed for a lease. */
const KEYS = 3;

export function leases(main, { argument, session, signal, fail }) {
  const summary = h("p", { class: "weak" }, "Loading…");
  const named = /^[0-9a-f]{1,16}$/.test(argument) ? argument : null;
  let most = LEASES, isFirst = true;

  const revoke = (lease) => ask({
    title: `Revoke the lease ${lease.id}?`,
    text: lease.key_count ? `This deletes ${counted(lease.key_count, "key")}:` : "It has no keys.",
    content: lease.key_count > 0 && affected(lease.keys, lease.key_count),
    command: ctl(session, ["lease", "revoke"], [encode(lease.id)]),
    label: "Revoke",
    dangerous: true,
    act: () => change("lease/revoke", { ID: leaseId(lease.id) }),
  }).then((changed) => changed && load());

  function keys(lease) {
    if (lease.error) return weak(lease.error.replace(/^etcdserver: /, ""));
    const items = lease.keys.slice(0, KEYS).map(bytesOf).map((key) => h("li", null, h("a", { href: link(key) }, keyLabel(key))));
    return items.length ? h("ul", { class: "plain keys" }, items, lease.key_count > KEYS && h("li", { class: "weak" }, `and ${number(lease.key_count - KEYS)} more`)) : weak("no keys");
  }

  const mayRevoke = (lease) => lease.keys?.every((key) => mayWrite(session, { key }));
  const list = table({
    caption: "Leases",
    id: (lease) => lease.id,
    columns: [
      { head: "Lease", value: (lease) => lease.id, cell: (lease) => h("code", null, lease.id) },
      { head: "Keys", value: (lease) => (lease.keys ?? []).map((key) => keyText(bytesOf(key))).join(" "), cell: keys },
      { head: "Granted", isNumber: true, value: (lease) => lease.granted_seconds, cell: (lease) => !lease.error && duration(lease.granted_seconds) },
      { head: "Remaining", isNumber: true, value: (lease) => lease.seconds,
        cell: (lease) => !lease.error && [duration(lease.seconds), bar(lease.seconds / lease.granted_seconds, "Share of the granted time")] },
      ...mayWrite(session) ? [{ head: "Changes", cell: (lease) => mayRevoke(lease) && button("Revoke", () => revoke(lease), { class: "small" }) }] : [],
    ],
  });
  main.append(card(named ? `Lease ${named}` : "All leases", named ? h("a", { href: "#leases" }, "All leases") : list.filter, summary, list.element));

  /** Loads the lease of the address. This needs only the permission for its own keys. */
  async function loadNamed() {
    const { TTL, grantedTTL, keys = [] } = await call("lease/timetolive", { ID: leaseId(named), keys: true }, signal);
    const exists = Number(TTL ?? 0) >= 0;
    summary.textContent = exists ? "A lease deletes its keys when its time ends." : "This lease has ended.";
    list.show(exists ? [{ id: named, seconds: Number(TTL ?? 0), granted_seconds: Number(grantedTTL), key_count: keys.length, keys: keys.slice(0, 100) }] : []);
  }

  async function loadAll() {
    const found = [];
    for (let after; ;) {
      const { leases: part, total, next } = await data("leases", { after }, signal);
      found.push(...part);
      after = next;
      const isEnough = !next || found.length >= most;
      // A refresh replaces the rows at once, so that none disappears for a moment.
      if (isFirst || isEnough) list.show([...found]);
      if (!isEnough) continue;
      isFirst = false;
      const more = () => {
        most += LEASES;
        return load();
      };
      return patch(summary, total ? `${counted(total, "lease")}. A lease deletes its keys when its time ends.` : "The cluster has no leases.",
        next && [` The table has the first ${number(found.length)}. `, button("Load more", more, { class: "small" })]);
    }
  }

  const load = () => (named ? loadNamed() : loadAll()).catch((error) => {
    if (!error.isDenied) return fail(error, summary);
    summary.textContent = named ? "This lease has keys that your roles do not include."
      : "The list of leases needs permission to read the keys of all leases. The page of each of your keys links to its lease.";
  });

  repeat(signal, INTERVAL, load);
  return {};
}
