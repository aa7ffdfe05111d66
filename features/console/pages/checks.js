// The findings of `ctl doctor` that this member can make alone.

import { data } from "./api.js";
import { button, command, h } from "./dom.js";
import { counted, encode, quote } from "./text.js";

/** A command in a remedy. It ends at a punctuation mark. */
const COMMAND = /((?:stanchion ctl|systemctl|journalctl|chown|chmod)(?: [^\s,;().]+(?:\.[^\s,;().]+)*)+)/;

export function checks(main, { session, fail }) {
  /** Adds the address and the user to the commands of a remedy, which are for this member's machine. */
  const addressed = (text) => text.includes("--endpoints") ? text
    : text.replaceAll("stanchion ctl ", `stanchion ctl --endpoints=${location.origin} ${session.user ? `--user=${quote(encode(session.user))} ` : ""}`);

  const summary = h("p", { role: "status" }, "Checking…");
  const list = h("ol", { class: "findings" });
  main.append(summary, list, h("p", { class: "actions" }, button("Check again", run)),
    h("p", { class: "weak" }, "These checks use what this member knows. This command asks all members:"),
    command(addressed("stanchion ctl doctor")));

  /** Shows a remedy as text and commands. Each command has a button that copies it. */
  const remedy = (text) => text.split(COMMAND).map((part, place) => {
    if (place % 2) return command(addressed(part));
    const words = part.replace(/^[\s,;.)]+|[\s(]+$/g, "");
    return words && h("p", null, words[0].toUpperCase() + words.slice(1));
  });

  async function run() {
    try {
      const { findings } = await data("checks");
      const count = (severity, one) => counted(findings.filter((finding) => finding.severity === severity).length, one);
      summary.textContent = findings.length ? `${count("error", "error")}, ${count("warning", "warning")}, ${count("note", "note")}.` : "No mistakes were found.";
      list.replaceChildren(...findings.map((finding) => h("li", { "data-severity": finding.severity },
        h("h2", null, `${finding.severity[0].toUpperCase()}${finding.severity.slice(1)}: ${finding.subject}`), h("p", null, finding.fact[0].toUpperCase() + finding.fact.slice(1)), remedy(finding.remedy))));
    } catch (error) {
      fail(error, summary);
    }
  }
  run();
  return {};
}
