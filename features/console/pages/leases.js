// Leases with their remaining time and keys.

import { change, data } from "./api.js";
import { ask } from "./change.js";
import { button, h, table } from "./dom.js";
import { link } from "./keys.js";
import { bytesOf, counted, duration, encode, etcdctl, keyText, number } from "./text.js";

/** Interval between two requests, in milliseconds. */
const INTERVAL = 5000;
/** Number of keys that are listed for a lease. */
const KEYS = 5;

/** Loads leases in the order of their ids, at most `most`. Returns them and their total number. */
export async function loadLeases(most) {
  const leases = [];
  for (;;) {
    const answer = await data("leases", { after: leases.at(-1)?.id });
    leases.push(...answer.leases);
    if (!answer.more || !answer.leases.length || leases.length >= most) return { leases, total: answer.total };
  }
}

export function leases(main, { argument, session, fail }) {
  const summary = h("p", null, "Loading…");
  const list = h("div");
  main.append(summary, list);
  let most = 200, timer = null, closed = false;

  function revoke(lease) {
    const keys = lease.keys.map((key) => h("li", null, keyText(bytesOf(key))));
    const rest = lease.key_count - lease.keys.length;
    return ask({
      title: `Revoke the lease ${lease.id}?`,
      text: lease.key_count ? `This deletes ${counted(lease.key_count, "key")}:` : "It has no keys.",
      content: [h("ul", { class: "plain affected", tabindex: "0", "aria-label": "Affected keys" }, keys, rest > 0 && h("li", null, `and ${number(rest)} more`))],
      command: etcdctl(session.user, ["lease", "revoke"], [encode(lease.id)]),
      label: "Revoke",
      dangerous: true,
      act: () => change("lease/revoke", { ID: BigInt.asIntN(64, BigInt(`0x${lease.id}`)).toString() }),
    }).then((changed) => changed && load());
  }

  function row(lease) {
    const id = h("code", { id: `lease-${lease.id}`, class: lease.id === argument ? "marked" : null }, lease.id);
    if (lease.error) return [id, "", h("span", { class: "weak" }, lease.error.replace(/^etcdserver: /, "")), ""];
    const keys = lease.keys.slice(0, KEYS).map((key) => h("li", null, h("a", { href: link(bytesOf(key)) }, keyText(bytesOf(key)))));
    const rest = lease.key_count - keys.length;
    const share = Math.min(1, lease.seconds / lease.granted_seconds);
    return [id,
      [h("meter", { value: share, "aria-label": "Share of the granted time" }), ` ${duration(lease.seconds)} of ${duration(lease.granted_seconds)}`],
      lease.key_count ? h("ul", { class: "plain" }, keys, rest > 0 && h("li", { class: "weak" }, `and ${number(rest)} more`)) : h("span", { class: "weak" }, "no keys"),
      session.allows_changes ? button("Revoke", () => revoke(lease), { class: "small" }) : ""];
  }

  async function load() {
    clearTimeout(timer);
    try {
      const { leases: found, total } = await loadLeases(most);
      if (closed) return;
      summary.textContent = total ? `${counted(total, "lease")}. A lease deletes its keys when its time ends.` : "The cluster has no leases.";
      // A refresh must not take the focus away.
      if (!list.contains(document.activeElement)) {
        const first = !list.firstChild;
        const heads = ["Lease", "Remaining time", "Keys", session.allows_changes ? "Change" : ""];
        list.replaceChildren(found.length ? table("Leases", heads.filter(Boolean), found.map(row).map((cells) => cells.slice(0, heads.filter(Boolean).length)), { class: "stack" }) : "",
          found.length < total ? button("Show more", () => { most += 200; document.activeElement.blur(); return load(); }) : "");
        if (first && argument) document.getElementById(`lease-${argument}`)?.scrollIntoView({ block: "center" });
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
