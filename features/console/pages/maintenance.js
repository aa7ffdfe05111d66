// Buttons for the maintenance of members.

import { change, changeStream } from "./api.js";
import { ask } from "./change.js";
import { ctl } from "./commands.js";
import { button, h } from "./dom.js";
import { bytesOf, size } from "./text.js";

export const leadership = (session, member) => button("Make leader", () => ask({
  title: `Make ${member.name} the leader?`,
  text: "Writes pause for a moment.",
  command: ctl(session, ["move-leader", member.id]),
  label: "Make leader",
  act: () => change("maintenance/transfer-leadership", { targetID: BigInt(`0x${member.id}`).toString() }),
}), { class: "small" });

export const defragmentation = (session) => button("Defragment this member", () => ask({
  title: "Defragment this member?",
  text: "Free space of the database goes back to the file system.",
  command: ctl(session, ["defrag"]),
  label: "Defragment",
  act: () => change("maintenance/defragment"),
}), { class: "small" });

export const snapshot = (session) => button("Download a snapshot", () => ask({
  title: "Download a snapshot?",
  text: "The file contains all keys, users and password hashes. Keep it in a safe place.",
  command: ctl(session, ["snapshot", "save", "snapshot.db"]),
  label: "Download",
  act: download,
}), { class: "small" });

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
