// Judges the state of the cluster in words.

import { counted, duration, time } from "./text.js";

/** Number of log entries from which a member counts as behind. The server then refuses its clients' writes. */
export const BEHIND = 5000;
/** Age of the newest state from which the backup is late, in seconds. The alert has the same limit. */
export const LATE = 60;

export const nameOf = (member) => member.name || member.id;
export const byName = (members) => members.toSorted((a, b) => nameOf(a).localeCompare(nameOf(b), "en", { numeric: true }));
const names = (members) => members.map(nameOf).join(" and ");
/** Whether the condition that a member reports has one of these causes. */
const reports = (member, ...causes) => member?.facts?.condition?.some((cause) => causes.includes(cause));
const isDamaged = (member) => reports(member, "damaged-rows", "diverged", "stalled");
const hasFullDisk = (member) => reports(member, "full-disk");

/** Returns the state of a member in a few words, with its `level`. */
export function condition(member, cluster) {
  const alarm = cluster.alarms?.find((raised) => raised.member === member.id);
  if (!member.is_connected) return { level: "bad", text: member.name ? "Not connected" : "Not started" };
  if (alarm) return { level: "bad", text: `Alarm ${alarm.type}` };
  if (isDamaged(member)) return { level: "bad", text: "Damaged" };
  if (reports(member, "second-cluster")) return { level: "bad", text: "Second cluster" };
  if (reports(member, "disputed")) return { level: "bad", text: "Data differs" };
  if (reports(member, "damaged-log")) return { level: "warning", text: "Damaged log" };
  if (reports(member, "covered")) return { level: "warning", text: "Files covered" };
  if (hasFullDisk(member)) return { level: "bad", text: "Disk full" };
  if (reports(member, "hung-log", "hung-database")) return { level: "bad", text: "Disk hangs" };
  if (reports(member, "cut-off")) return { level: "bad", text: "Cut off" };
  if (reports(member, "slow-log")) return { level: "warning", text: "Slow disk" };
  if (member.is_leader) return { level: "accent", text: "Leader" };
  if (!cluster.leader) return { level: "warning", text: "No leader" };
  return { level: member.lag > BEHIND ? "warning" : "good", text: member.is_learner ? "Learner" : "Follower" };
}

/** Describes a problem of the backup, if the member knows one. Only the leader verifies the archive. */
export function backupProblem({ backup, leader, member_id: own }) {
  if (!backup) return "";
  if (leader !== own) return backup.is_elsewhere ? "The backup is late, or this member cannot read it." : "";
  if (backup.verified_seconds === null) return "The backup has no verified state.";
  return backup.verified_seconds > LATE ? `The backup is late: its newest verified state is ${duration(backup.verified_seconds)} old.` : "";
}

/**
 * Returns the state of the cluster as the member sees it: `level` is `good`, `warning` or `bad`.
 * `text` says whether the cluster works and how many members may still fail.
 */
export function assess(cluster) {
  const voters = cluster.members.filter((member) => !member.is_learner);
  const majority = Math.floor(voters.length / 2) + 1;
  const lost = voters.filter((member) => !member.is_connected);
  const spare = voters.length - lost.length - majority;
  const without = lost.length ? `${names(lost)} ${lost.length === 1 ? "is" : "are"} not connected. ` : "";
  const hung = cluster.members.filter((member) => reports(member, "hung-log", "hung-database"));
  if (hung.length) return { level: "bad", text: `The disk of ${names(hung)} does not answer. ${without}`.trim() };
  const cutOff = cluster.members.filter((member) => reports(member, "cut-off"));
  if (cutOff.length) return { level: "bad", text: `The cluster has a leader, which ${names(cutOff)} cannot reach.` };
  if (!cluster.leader) {
    return { level: "bad", text: `The cluster has no leader, so writes wait. ${without}${majority} of ${voters.length} members are needed.` };
  }
  if (cluster.alarms.length) {
    const causes = cluster.alarms.map(({ type, member }) => {
      const owner = cluster.members.find(({ id }) => id === member);
      // The member's report can be older than the alarm.
      const other = reports(owner, "alarm") ? "the database has reached its quota" : "the database or a disk is full";
      const space = hasFullDisk(owner) ? "a disk is full" : other;
      const cause = { NOSPACE: space, CORRUPT: "the data of members differs" }[type] ?? "an alarm is active";
      return `${cause} (alarm ${type}${owner ? ` of ${names([owner])}` : ""})`;
    });
    return { level: "bad", text: `The cluster refuses writes: ${causes.join(", and ")}.` };
  }
  const having = (...causes) => cluster.members.filter((member) => reports(member, ...causes));
  if (having("second-cluster").length) return { level: "bad", text: "The cluster refuses all keys, because a second one has its list." };
  if (voters.every((member) => !member.is_connected || reports(member, "diverged", "stalled"))) {
    return { level: "bad", text: `Each member that runs is damaged and refuses all keys. ${without}`.trim() };
  }
  const behind = cluster.members.find((member) => member.lag > BEHIND);
  const share = ({ facts }) => facts.db_size_quota > 0 ? facts.db_size / facts.db_size_quota : 0;
  const fullest = cluster.members.reduce((a, b) => share(b) > share(a) ? b : a);
  const more = [
    cluster.members.some(isDamaged) && `The database of ${names(cluster.members.filter(isDamaged))} is damaged.`,
    having("disputed").length > 0 && `The data of ${names(having("disputed"))} differs from that of other members.`,
    having("damaged-log").length > 0 && `The log of ${names(having("damaged-log"))} is damaged.`,
    having("covered").length > 0 && `A volume covers the files of ${names(having("covered"))}.`,
    cluster.members.some(hasFullDisk) && `The disk of ${names(cluster.members.filter(hasFullDisk))} is full.`,
    behind && `${names([behind])} is ${counted(behind.lag, "entry", "entries")} behind.`,
    share(fullest) > 0.8 && `The database of ${names([fullest])} fills ${Math.floor(100 * share(fullest))} % of its quota.`,
    backupProblem(cluster),
  ].filter(Boolean).join(" ");
  let text;
  if (voters.length === 1) text = "The cluster works. It has one member, so it stops if that member fails.";
  else if (spare <= 0) text = `The cluster works, but no ${lost.length ? "further " : ""}member may fail. ${without}`;
  else if (lost.length) text = `The cluster works. ${without}${counted(spare, "further member")} may fail.`;
  else text = `The cluster works. All ${voters.length} ${voters.length < cluster.members.length ? "voters" : "members"} are connected, and ${spare} may fail.`;
  const level = lost.length || more || (spare <= 0 && voters.length > 1) ? "warning" : "good";
  return { level, text: `${text.trim()} ${more}`.trim() };
}

/** Describes a member that has not answered since a moment. */
export const silence = (since) => ({
  level: "bad",
  text: `This member has not answered since ${time(new Date(since))}. The others may still work: open their consoles.`,
});
