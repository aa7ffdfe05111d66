// A drawing of the members: the leader on the left, and a line to each member that it replicates to.

import { svg } from "./dom.js";
import { BEHIND, byName, condition, nameOf } from "./status.js";
import { counted } from "./text.js";

const WIDTH = 600, BOX = 190, HEIGHT = 58, GAP = 16;
/** Longest name in a box, in characters. */
const NAME_MAX = 18;

function box(member, cluster, x, y, isRepaired) {
  const { text, level } = condition(member, cluster);
  const name = nameOf(member);
  return svg("g", { class: "member", "data-id": member.id, "data-level": level, transform: `translate(${x} ${y})` },
    svg("rect", { width: BOX, height: HEIGHT, rx: 10 }), svg("circle", { cx: 20, cy: HEIGHT / 2, r: 5 }),
    svg("text", { x: 36, y: 25, class: "title" }, name.length > NAME_MAX ? `…${name.slice(1 - NAME_MAX)}` : name),
    svg("text", { x: 36, y: 43 }, member.is_own ? `${text} · this one` : text),
    isRepaired && svg("text", { x: BOX - 10, y: 16, "text-anchor": "end", class: "repaired" }, "repaired"));
}

function line(member, from, to, hasLeader) {
  const [left, right] = [BOX + 1, WIDTH - BOX - 1], bend = left + 70;
  const lag = member.lag > 0 ? `${counted(member.lag, "entry", "entries")} behind` : member.lag === 0 ? "up to date" : "";
  const level = !member.is_connected ? "bad" : member.lag > BEHIND ? "warning" : "good";
  return svg("g", { class: "link", "data-id": `to ${member.id}`, "data-level": level },
    svg("path", { d: `M${left} ${from}C${bend - 25} ${from} ${left + 25} ${to} ${bend} ${to}H${right}` }),
    svg("text", { x: right - 10, y: to - 8, "text-anchor": "end" }, !member.is_connected ? "no connection" : hasLeader ? lag : "connected"));
}

/** Draws a cluster. Without a leader, this member is on the left. `repaired` has the names of members that have repaired damage. */
export function topology(cluster, repaired = []) {
  const centre = cluster.members.find((member) => member.is_leader) ?? cluster.members.find((member) => member.is_own) ?? cluster.members[0];
  const others = byName(cluster.members).filter((member) => member !== centre);
  const height = Math.max(1, others.length) * (HEIGHT + GAP) - GAP + 2;
  const top = (place) => 1 + place * (HEIGHT + GAP);
  const words = byName(cluster.members).map((member) => `${nameOf(member)}: ${condition(member, cluster).text}`).join(", ");
  return svg("svg", { class: "topology", viewBox: `0 0 ${WIDTH} ${height}`, role: "img", "aria-label": words },
    others.map((member, place) => line(member, height / 2, top(place) + HEIGHT / 2, centre.is_leader)),
    box(centre, cluster, others.length ? 1 : (WIDTH - BOX) / 2, (height - HEIGHT) / 2, repaired.includes(nameOf(centre))),
    others.map((member, place) => box(member, cluster, WIDTH - BOX - 1, top(place), repaired.includes(nameOf(member)))));
}
