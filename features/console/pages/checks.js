// The findings of `ctl doctor` that this member can make alone.

import { data } from "./api.js";
import { connection } from "./commands.js";
import { badge, button, card, command, h, patch } from "./dom.js";
import { counted, sentence } from "./text.js";

/** A command in a remedy. It ends at a comment, or at a punctuation mark outside of quotes. */
const COMMAND = /((?:stanchion ctl|systemctl|journalctl|chown|chmod)(?: (?:'[^']*'|\\'|[^\s,;().'#`]|[.,](?=[^\s,;()]))+)+)/;
const LEVELS = { error: "bad", warning: "warning" };

/** Adds the flags of the connection to a command. One that names its endpoints keeps them. */
function addressed(session, text) {
  const flags = text.includes("--endpoints") ? connection(session).replace(/^\S+ ?/, "") : connection(session);
  return flags ? text.replaceAll("stanchion ctl ", () => `stanchion ctl ${flags} `) : text;
}

/** Shows a remedy as text and commands. Each command has a button that copies it. */
export const remedy = (session, text, subject) => text.split(COMMAND).map((part, place) => {
  if (place % 2) return command(addressed(session, part), `Command ${(place + 1) / 2} for ${subject}`);
  const words = part.replace(/^[\s,;.)#]+|[\s(]+$/g, "");
  return words && h("p", null, sentence(words));
});

export function checks(main, { session, signal, fail }) {
  const summary = h("p", { role: "status", class: "weak" }, "Checking…");
  const list = h("ol", { class: "findings" });
  main.append(card("Findings of this member", button("Check again", run, { class: "small" }), summary, list),
    card("Check all members", null, h("p", { class: "weak" }, "The findings above use what this member knows. This command asks all members:"),
      command(addressed(session, "stanchion ctl doctor"))));

  async function run() {
    try {
      const { findings } = await data("checks", {}, signal);
      const count = (severity) => counted(findings.filter((finding) => finding.severity === severity).length, severity);
      summary.textContent = findings.length ? `${count("error")}, ${count("warning")}, ${count("note")}.` : "No mistakes were found.";
      patch(list, findings.map((finding, place) => h("li", null,
        h("h3", null, badge(sentence(finding.severity), LEVELS[finding.severity]), ` ${finding.subject}`),
        h("p", null, sentence(finding.fact)), remedy(session, finding.remedy, `finding ${place + 1}`))));
    } catch (error) {
      fail(error, summary);
    }
  }
  run();
  return {};
}
