// Locks and elections: who holds them, and who waits.
//
// Clients of etcd's concurrency packages write a key `NAME/LEASE`. The oldest key is that of the holder.

import { call } from "./api.js";
import { h, table } from "./dom.js";
import { link } from "./keys.js";
import { loadLeases } from "./leases.js";
import { base64Of, bytesOf, counted, duration, keyText, number, prefixRange, utf8 } from "./text.js";

/** Interval between two searches, in milliseconds. Each asks the leader for all leases. */
const INTERVAL = 15000;
/** Number of leases that are searched. */
const LEASES = 1000;
/** Number of clients that are listed for each lock. */
const CLIENTS = 50;

/** Returns the name of the lock, with its slash, if the key belongs to one. */
function lockOf(key, lease) {
  const slash = key.lastIndexOf(47);
  return slash >= 0 && utf8(key.subarray(slash + 1)) === lease ? key.subarray(0, slash + 1) : null;
}

export function locks(main, { fail }) {
  const summary = h("p", null, "Loading…");
  const list = h("div");
  main.append(summary, list);
  let timer = null, closed = false, shown = "";

  async function describe(prefix, times) {
    const { kvs = [], count = "0" } = await call("kv/range", { ...prefixRange(prefix), sort_target: "CREATE", sort_order: "ASCEND", limit: String(CLIENTS) });
    const clients = kvs.map((kv) => ({ key: bytesOf(kv.key), value: bytesOf(kv.value), lease: BigInt.asUintN(64, BigInt(kv.lease ?? 0)).toString(16) }))
      .filter(({ key, lease }) => lockOf(key, lease)?.length === prefix.length);
    if (!clients.length) return null;
    const isElection = clients.some(({ value }) => value.length > 0);
    const name = keyText(prefix.subarray(0, -1));
    const row = ({ key, value, lease }, place) => [
      place ? `Waiting ${number(place)}` : isElection ? "Leader" : "Holder",
      h("a", { href: `#leases/${lease}` }, lease),
      times.has(lease) ? duration(times.get(lease)) : h("span", { class: "weak" }, "unknown"),
      ...(isElection ? [keyText(value)] : []),
    ];
    const heads = ["Client", "Lease", "Lease ends in", ...(isElection ? ["Value"] : [])];
    const rest = Number(count) - clients.length;
    return h("section", { "aria-label": name }, h("h2", { class: "key" }, h("a", { href: link(prefix) }, name)),
      h("p", { class: "weak" }, `${isElection ? "Election" : "Lock"}, ${clients.length > 1 ? `${counted(Number(count) - 1, "client")} waiting` : "nobody waits"}`),
      table(name, heads, clients.map(row), { class: "locks" }), rest > 0 && h("p", { class: "weak" }, `and ${number(rest)} more`));
  }

  async function load() {
    try {
      const { leases, total } = await loadLeases(LEASES);
      const names = new Map();
      for (const lease of leases) {
        for (const key of lease.keys ?? []) {
          const prefix = lockOf(bytesOf(key), lease.id);
          if (prefix) names.set(base64Of(prefix), prefix);
        }
      }
      const times = new Map(leases.map((lease) => [lease.id, lease.seconds]));
      const sections = (await Promise.all([...names.values()].map((prefix) => describe(prefix, times)))).filter(Boolean);
      if (closed) return;
      const searched = total > leases.length ? ` Only ${number(leases.length)} of ${number(total)} leases were searched.` : "";
      summary.textContent = (sections.length ? `${counted(sections.length, "lock or election", "locks and elections")}.` : "Nobody holds a lock or takes part in an election.") + searched;
      const text = sections.map((section) => section.textContent).join();
      if (text !== shown && !list.contains(document.activeElement)) {
        shown = text;
        list.replaceChildren(...sections);
      }
    } catch (error) {
      if (!closed) fail(error, summary);
    }
    if (!closed) timer = setTimeout(load, INTERVAL);
  }

  load();
  return {
    close: () => {
      closed = true;
      clearTimeout(timer);
    },
  };
}
