// The continuous backup with its restorable periods, and the deletions that can be undone.

import { data, repeat } from "./api.js";
import { remedy } from "./checks.js";
import { flag } from "./commands.js";
import { badge, card, command, facts, h, patch, svg } from "./dom.js";
import { LATE } from "./status.js";
import { table } from "./table.js";
import { counted, duration, moment, number, sentence } from "./text.js";
import { deletions } from "./undo.js";

/** Interval between two requests, in milliseconds. The server lists the archive less often. */
const INTERVAL = 2000;
/** Time after which a target that does not answer counts as failed, in seconds. */
const SILENCE = 30;
const TARGET = "check the target of --backup-to: space, permissions and network; the leader's log has the error";

const at = (milliseconds) => moment(new Date(milliseconds));

/** Judges a backup. Returns a `level`, a `title`, a `text`, and a `fix` for a problem. */
export function judge({ to, listing, listing_seconds: waiting, refusal, is_elsewhere: isElsewhere, leads, verified_seconds: verified }) {
  const problem = (title, text, fix = TARGET) => ({ level: "bad", title, text, fix });
  if (!to) return { level: "warning", title: "No backup", text: "This member has no continuous backup.", fix: "start all members with --backup-to and a directory or bucket" };
  if (refusal) return problem("Stopped", `Nothing is archived: ${refusal.fact}.`, refusal.remedy);
  if (waiting > SILENCE) return problem("No answer", `The target has not answered for ${duration(waiting)}.`);
  if (!listing) return { title: "Checking", text: "The member lists the archive." };
  if (listing.error) return problem("Unreadable", `The archive cannot be listed: ${listing.error}.`);
  const newest = listing.periods.at(-1);
  if (!newest) return problem("Empty", "The archive has no restorable state. A first copy of the database may be on its way.");
  if (newest.is_own === false) return problem("Foreign", "The newest states of the archive are those of another cluster.", "restore the archive, or set --backup-to to an empty folder");
  const age = Math.max(0, (listing.at_ms - newest.to_ms) / 1000), text = `The newest restorable state was ${duration(age)} old at the last check.`;
  if (age > LATE) return problem("Late", text);
  if (isElsewhere) return problem("Elsewhere", "This member cannot read the leader's writes.", "give it the leader's --backup-to and --backup-key-file");
  if (!newest.is_own) return { level: "warning", title: "Not verified", text: `${text} This member has no proof yet that it is a state of this cluster.` };
  if (newest.to_ms - listing.at_ms > 1000 * LATE) return { level: "warning", title: "Clocks differ", text: `The archive ends in the future, at ${at(newest.to_ms)}, so its age is unknown.`, fix: "synchronize the clocks of the members" };
  if (leads && verified === null) return { level: "warning", title: "Not verified", text: `${text} The leader has not verified it yet.` };
  if (leads && verified > LATE) return problem("Late", `The newest state that the leader has verified is ${duration(verified)} old.`);
  if (listing.problems.length) return { level: "warning", title: "Damaged", text: `${text} Some files are unusable.` };
  return { level: "good", title: "Sound", text };
}

/** Draws the periods on a time line that ends now. */
function timeline({ periods, at_ms: now }) {
  const from = Math.min(...periods.map((period) => period.from_ms));
  const percent = (milliseconds) => 100 * milliseconds / Math.max(1, now - from);
  const span = (period) => svg("rect", { x: `${percent(period.from_ms - from)}%`, width: `${Math.max(0.3, percent(period.to_ms - period.from_ms))}%`, height: 14, rx: 3 });
  return svg("svg", { class: "timeline", height: 34, role: "img", "aria-label": `${counted(periods.length, "restorable period")} since ${at(from)}` },
    svg("rect", { class: "gap", width: "100%", height: 14, rx: 3 }), periods.map(span),
    svg("text", { y: 30 }, at(from)), svg("text", { x: "100%", y: 30, "text-anchor": "end" }, at(now)));
}

/** Creates the card of the archive. Calls `named` with the flags that open it, and the member's own connection. */
function archive({ session, signal, fail }, named) {
  const state = h("div", null, h("p", { class: "weak" }, "Loading…"));
  const commands = h("div");
  const periods = table({
    caption: "Restorable periods",
    id: (period) => `${period.history} ${period.first_revision}`,
    columns: [
      { head: "Restorable from", value: (period) => at(period.from_ms) },
      { head: "To", value: (period) => at(period.to_ms) },
      { head: "Origin", value: (period) => period.origin },
      { head: "History", value: (period) => period.history },
      { head: "Revisions", isNumber: true, value: (period) => period.last_revision, cell: (period) => `${number(period.first_revision)} – ${number(period.last_revision)}` },
      { head: "Files", isNumber: true, value: (period) => period.segments, cell: (period) => `${counted(period.bases, "base")}, ${counted(period.segments, "segment")}` },
    ],
  });
  repeat(signal, INTERVAL, async () => {
    try {
      const backup = await data("backup", {}, signal);
      const { level, title, text, fix } = judge(backup);
      const { to, listing, leads, verified_seconds: verified } = backup, found = listing?.periods ?? [];
      const files = Object.entries({ from: to, "key-file": backup.key_file, "credentials-file": backup.credentials_file });
      const flags = files.filter(([, value]) => value).map(([name, value]) => flag(name, value)).join(" ");
      named({ flags, connection: backup.connection });
      patch(state, h("p", { class: "verdict" }, badge(title, level), ` ${text}`), fix && remedy(session, fix, "the backup"),
        listing?.problems?.length > 0 && h("ul", { class: "error" }, listing.problems.map((problem) => h("li", null, sentence(problem)))),
        to && facts([["Archive", h("code", null, to)], ["Read back by the leader", !leads ? "shown in the leader's console" : verified === null ? "not yet" : `up to ${duration(verified)} ago`]]),
        found.length > 0 && timeline(listing));
      periods.show(found.toReversed());
      patch(commands, to && [h("p", { class: "weak" }, "On this member's machine, and as its user or root, this command reads all files and tests a restore:"),
        command(`stanchion util backup verify ${flags} --restore`, "Command that verifies")]);
    } catch (error) {
      fail(error, state);
    }
  });
  return card("Continuous backup", null, state, periods.element, commands);
}

export function backup(main, context) {
  const undo = deletions(context);
  main.append(context.session.is_root ? archive(context, undo.setArchive)
    : card("Continuous backup", null, h("p", { class: "weak" }, "The state of the backup needs the role root.")), undo.element);
  return {};
}
