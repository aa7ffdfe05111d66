// The first page: the members, and the load of the cluster.

import { mayAdminister } from "./access.js";
import { data, repeat } from "./api.js";
import { badge, bar, card, facts, h, patch, weak } from "./dom.js";
import { load } from "./load.js";
import { defragmentation, leadership, snapshot } from "./maintenance.js";
import { condition, nameOf } from "./status.js";
import { table } from "./table.js";
import { number, rate, size } from "./text.js";
import { topology } from "./topology.js";

/** Interval between two requests for the repairs, in milliseconds. */
const REPAIRS = 30000;

/** Shows a value that a member reports. It is unknown only if the member has failed to answer. */
const reported = (member, value, format) => value !== null ? format(value) : weak(member.facts.is_silent ? "unknown" : "–");

/** Creates a column for a reported value. */
const fact = (head, field, format) => ({ head, isNumber: true, value: (member) => member.facts[field], cell: (member) => reported(member, member.facts[field], format) });

const share = ({ facts: { db_size: used, db_size_quota: quota } }) => used === null ? null : quota > 0 ? used / quota : 0;
const filled = (part) => [`${Math.floor(100 * part)} %`, bar(part, "Share of the quota", { high: "0.8", optimum: "0" })];

const name = (member) => [
  member.is_own || !member.client_urls.length ? nameOf(member) : h("a", { href: `${member.client_urls[0]}/console/`, title: "Console of this member" }, member.name),
  h("small", null, member.id),
];

export function overview(main, context) {
  const { session, signal } = context;
  const drawing = h("div", { class: "drawing" });
  const figures = h("div", { class: "figures" });
  const note = h("p", { class: "weak" });
  const charts = load(context);
  let cluster = null, damages = [];
  const canLead = (member) => cluster.leader === cluster.member_id && !member.is_own && !member.is_learner && member.is_connected;
  const members = table({
    caption: "Members",
    name: "members",
    id: (member) => member.id,
    order: "Name",
    columns: [
      { head: "Name", value: nameOf, cell: name },
      { head: "State", value: (member) => member.state.text, cell: (member) => badge(member.state.text, member.state.level) },
      { head: "Client URL", value: (member) => member.client_urls.join(", ") },
      { head: "Version", value: (member) => member.facts.version ?? "", cell: (member) => reported(member, member.facts.version, String) },
      { head: "Behind", isNumber: true, value: (member) => member.lag, cell: (member) => reported(member, member.lag, number) },
      fact("Reads/s", "reads_per_second", rate),
      fact("Writes/s", "writes_per_second", rate),
      fact("Database", "db_size", size),
      fact("In use", "db_size_in_use", size),
      { head: "Of quota", isNumber: true, value: share, cell: (member) => member.facts.db_size_quota < 0 ? "no quota" : reported(member, share(member), filled) },
      ...mayAdminister(session) ? [{ head: "Changes", cell: (member) => canLead(member) && leadership(session, member) }] : [],
    ],
  });
  const tools = mayAdminister(session) && h("div", { class: "actions" }, defragmentation(session), snapshot(session));
  main.append(h("div", { class: "pair" }, card("Replication", null, drawing), card("Cluster", null, figures)), charts.element, card("Members", tools, members.element, note));

  function update(given) {
    cluster = given;
    const total = (field) => {
      const known = cluster.members.map((member) => member.facts[field]).filter((value) => value !== null);
      return known.length ? rate(known.reduce((a, b) => a + b)) : "–";
    };
    patch(drawing, topology(cluster, damages.filter(({ severity }) => severity !== "error").map(({ subject }) => subject)),
      damages.map(({ subject, fact }) => h("p", { class: "weak" }, h("a", { href: "#checks" }, subject), `: ${fact}.`)));
    patch(figures, facts([
      ["Reads per second", total("reads_per_second")],
      ["Writes per second", total("writes_per_second")],
      ["Database", [size(cluster.db_size), cluster.db_size_quota > 0 && h("small", null, ` of ${size(cluster.db_size_quota)}`)]],
      ["Revision", number(cluster.revision)],
    ]), facts([
      ["Term", number(cluster.term)],
      ["Cluster version", cluster.cluster_version ?? "undecided"],
      ["Storage version", cluster.storage_version || "unknown"],
      ["Cluster id", h("code", null, cluster.cluster_id)],
    ]));
    members.show(cluster.members.map((member) => ({ ...member, state: condition(member, cluster) })));
    const brief = cluster.members.filter((member) => member.facts.version !== null && member.facts.db_size === null).map(nameOf);
    patch(note, brief.length > 0 && `Only the version of ${brief.join(", ")} is known. Members with etcd or an older release do not report more.`);
    charts.update(cluster);
  }

  repeat(signal, REPAIRS, async () => {
    // The line at the top reports a member that does not answer.
    const answer = await data("checks", {}, signal).catch(() => null);
    if (answer) damages = answer.findings.filter(({ check }) => check === "damage");
  });
  return { update };
}
