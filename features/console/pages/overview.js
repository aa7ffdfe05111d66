// The first page: members, this member, and its load in the last hour.

import { changeStream, change, data } from "./api.js";
import { ask } from "./change.js";
import { chart } from "./chart.js";
import { button, h, table } from "./dom.js";
import { bytesOf, counted, etcdctl, number, size } from "./text.js";

/** Interval between two requests for the load, in milliseconds. */
const INTERVAL = 10000;

const unknown = () => h("span", { class: "weak" }, "unknown");
const known = (value, format) => value === null ? unknown() : format(value);
const rate = (value) => number(value < 10 ? Number(value.toPrecision(2)) : Math.round(value));

function role(member, cluster) {
  const alarms = cluster.alarms.filter((alarm) => alarm.member === member.id).map(({ type }) => h("span", { class: "bad" }, ` Alarm ${type}`));
  if (!member.is_connected) return [h("span", { class: "bad" }, "Not connected"), alarms];
  const name = member.is_leader ? "Leader" : member.is_learner ? "Learner" : cluster.leader ? "Follower" : "No leader";
  return [name, alarms];
}

/** Shows how much of its quota a database has reached. */
function filled({ db_size: used, db_size_quota: quota }) {
  if (quota <= 0) return "no quota";
  const share = used / quota;
  return [h("meter", { value: Math.min(1, share), high: "0.8", optimum: "0", "aria-label": "Share of the quota" }), ` ${Math.floor(100 * share)} %`];
}

export function overview(main, { session, fail }) {
  const members = h("section", { "aria-labelledby": "members" });
  const own = h("section", { "aria-labelledby": "own" });
  const rates = chart("Requests per second", rate);
  const times = chart("Slowest 1 % of requests", (seconds) => `${seconds < 0.1 ? Number((seconds * 1000).toPrecision(2)) : Math.round(seconds * 1000)} ms`);
  const hint = h("p", { class: "weak" });
  main.append(members, own, h("section", { "aria-labelledby": "load" },
    h("h2", { id: "load" }, "Load of this member in the last hour"), hint, h("div", { class: "charts" }, rates.element, times.element)));
  const mayChange = session.allows_changes && session.is_root;
  let samples = [];
  let shown = "";

  async function load() {
    try {
      const answer = await data("load", { after: samples.at(-1)?.at ?? 0 });
      samples = [...samples, ...answer.samples].slice(-360);
      hint.textContent = samples.length < 2 ? "The first values appear after 20 seconds." : "";
      const series = (name, field) => ({ name, points: samples.map((sample) => [sample.at, sample[field]]) });
      rates.draw([series("Reads", "reads_per_second"), series("Writes", "writes_per_second")]);
      times.draw([series("Reads", "read_p99"), series("Writes", "write_p99"), series("Log syncs", "sync_p99")]);
    } catch (error) {
      if (!error.isSilence) fail(error, hint);
    }
  }

  function lead(member) {
    return button("Make leader", () => ask({
      title: `Make ${member.name} the leader?`,
      text: "Writes pause for a moment.",
      command: etcdctl(session.user, ["move-leader", member.id]),
      label: "Make leader",
      act: () => change("maintenance/transfer-leadership", { targetID: BigInt(`0x${member.id}`).toString() }),
    }), { class: "small" });
  }

  function update(cluster) {
    // New elements would take the focus away.
    const text = JSON.stringify({ ...cluster, revision: 0 });
    if (text !== shown) {
      shown = text;
      const leads = cluster.members.some((member) => member.is_own && member.is_leader);
      const canLead = (member) => mayChange && leads && !member.is_own && !member.is_learner && member.is_connected;
      const name = (member) => [
        member.is_own || !member.client_urls.length ? member.name || "not started" :
          h("a", { href: `${member.client_urls[0]}/console/`, title: "Console of this member" }, member.name),
        member.is_own && h("span", { class: "weak" }, " (this one)"),
        h("small", null, h("code", null, member.id), " ", member.client_urls.join(", ")),
      ];
      const row = (member) => {
        const { facts } = member;
        return [name(member), role(member, cluster), known(member.lag, (lag) => lag ? counted(lag, "entry", "entries") : "no"),
          known(facts.db_size, size), known(facts.db_size_in_use, size), known(facts.db_size, () => filled(facts)),
          known(facts.reads_per_second, rate), known(facts.writes_per_second, rate), known(facts.version, String),
          ...(mayChange && leads ? [canLead(member) ? lead(member) : ""] : [])];
      };
      const heads = ["Name", "State", "Behind", "Database", "In use", "Of quota", "Reads/s", "Writes/s", "Version", ...(mayChange && leads ? ["Change"] : [])];
      const sorted = cluster.members.toSorted((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
      const silent = sorted.filter(({ facts }) => facts.version !== null && facts.db_size === null).map((member) => member.name);
      members.replaceChildren(h("h2", { id: "members" }, "Members"), table("Members", heads, sorted.map(row), { class: "members stack" }),
        silent.length ? h("p", { class: "weak" }, `Only the version of ${silent.join(", ")} is known. Members with etcd or an older release do not report more.`) : "");
    }
    const facts = [
      ["Revision", number(cluster.revision)],
      ["Term", number(cluster.term)],
      ["Database quota", Number(cluster.db_size_quota) > 0 ? size(cluster.db_size_quota) : "none"],
      ["Cluster version", cluster.cluster_version ?? "undecided"],
      ["Storage version", cluster.storage_version || "unknown"],
      ["Cluster id", h("code", null, cluster.cluster_id)],
    ];
    const list = h("dl", { class: "facts" }, facts.map(([term, fact]) => h("div", null, h("dt", null, term), h("dd", null, fact))));
    if (own.firstChild) own.querySelector("dl").replaceWith(list);
    else own.append(h("h2", { id: "own" }, "Cluster"), list, mayChange ? h("p", { class: "actions" }, defragmentation(session), snapshot(session)) : "");
  }

  load();
  const timer = setInterval(load, INTERVAL);
  return { update, close: () => clearInterval(timer) };
}

const defragmentation = (session) => button("Defragment this member", () => ask({
  title: "Defragment this member?",
  text: "Free space of the database goes back to the file system.",
  command: etcdctl(session.user, ["defrag"]),
  label: "Defragment",
  act: () => change("maintenance/defragment"),
}));

const snapshot = (session) => button("Download a snapshot", () => ask({
  title: "Download a snapshot?",
  text: "The file contains all keys, users and password hashes. Keep it in a safe place.",
  command: etcdctl(session.user, ["snapshot", "save", "snapshot.db"]),
  label: "Download",
  act: download,
}));

/** Receives the snapshot in parts and gives it to the browser as a file. */
async function download(report) {
  const response = await changeStream("maintenance/snapshot");
  const lines = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "", received = 0, left = null;
  const parts = [];
  for (;;) {
    const { done, value } = await lines.read();
    if (done) break;
    const complete = (rest + value).split("\n");
    rest = complete.pop();
    for (const line of complete.filter(Boolean)) {
      const { result, error } = JSON.parse(line);
      if (error) throw new Error(error.message);
      const blob = bytesOf(result.blob);
      received += blob.length;
      left = Number(result.remaining_bytes ?? 0);
      // The browser can move a blob to the disk.
      parts.push(new Blob([blob]));
    }
    report(`${size(received)} received`);
  }
  if (left !== 0) throw new Error("The snapshot is incomplete, because the member has stopped sending.");
  const url = URL.createObjectURL(new Blob(parts));
  h("a", { href: url, download: "snapshot.db" }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60000);
}
