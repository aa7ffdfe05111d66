// Locks and elections: who holds them, and who waits.
//
// Clients of etcd's concurrency packages write a key `NAME/LEASE`. The oldest key is that of the holder.

import { limitation } from "./access.js";
import { call, parts, repeat } from "./api.js";
import { badge, card, h } from "./dom.js";
import { keyLabel } from "./label.js";
import { table } from "./table.js";
import { address, bytesOf, counted, duration, keyText, leaseId, lineText, number } from "./text.js";

/** Shortest interval between two searches, in milliseconds. */
const INTERVAL = 5000;
/** Number of holders whose leases are looked up. Each needs a request to the leader. */
const HOLDERS = 100;
const ALL = new Uint8Array();

/** Returns the clients with the name of their lock and their place in its queue, in this order. */
function queues(clients) {
  const named = clients.map((client) => {
    const key = bytesOf(client.key), prefix = key.subarray(0, key.lastIndexOf(47) + 1);
    return { ...client, prefix, name: keyText(prefix.subarray(0, -1)) };
  });
  return [...Map.groupBy(named, ({ name }) => name).values()].flatMap((queue) => {
    const isElection = queue.some(({ value }) => value);
    return queue.sort((a, b) => a.revision - b.revision)
      .map((client, place) => ({ ...client, place, role: place ? `Waiting ${number(place)}` : isElection ? "Leader" : "Holder" }));
  });
}

export function locks(main, { session, signal, fail, hasLeader }) {
  const summary = h("p", { class: "weak" }, "Searching…");
  const list = table({
    caption: "Locks and elections",
    id: (client) => client.key,
    columns: [
      { head: "Name", value: ({ name }) => name, cell: ({ prefix }) => h("a", { class: "key", href: address("keys", prefix) }, keyLabel(prefix.subarray(0, -1))) },
      { head: "Client", value: ({ role }) => role, cell: ({ role, place }) => badge(role, place ? null : "good") },
      { head: "Value", value: ({ value }) => lineText(bytesOf(value)) },
      { head: "Lease", value: ({ lease }) => lease, cell: ({ lease }) => h("a", { class: "key", href: `#leases/${lease}` }, lease) },
      { head: "Lease ends in", isNumber: true, value: ({ seconds }) => seconds, cell: ({ seconds }) => seconds !== undefined && duration(seconds) },
      { head: "Since revision", isNumber: true, value: ({ revision }) => revision, cell: ({ revision }) => number(revision) },
    ],
  });
  main.append(card("Holders and waiting clients", list.filter, summary, list.element));
  let isFirst = true;

  async function lookUp(client) {
    const { TTL = 0 } = await call("lease/timetolive", { ID: leaseId(client.lease) }, signal);
    client.seconds = Number(TTL);
  }

  async function load() {
    const clients = [];
    let read = 0;
    try {
      for await (const part of parts("locks", session, ALL, {}, signal)) {
        clients.push(...part.clients);
        read += part.read;
        // The rows wait for the end, because a later part may contain the holder of a lock.
        if (isFirst) summary.textContent = `Searching: ${number(read)} of ${counted(read + part.left, "key")}…`;
      }
      const rows = queues(clients), holders = rows.filter(({ place }) => !place), count = holders.length;
      if (hasLeader()) await Promise.all(holders.slice(0, HOLDERS).map(lookUp));
      const found = count ? `${counted(count, "lock or election", "locks and elections")}.` : "No lock is held, and no election has a candidate.";
      summary.textContent = found + limitation(session, ALL);
      list.show(rows);
      isFirst = false;
    } catch (error) {
      fail(error, summary);
    }
  }

  repeat(signal, INTERVAL, load);
  return {};
}
