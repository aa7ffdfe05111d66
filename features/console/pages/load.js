// Charts of the cluster's load, as this member has recorded it.

import { data, repeat } from "./api.js";
import { chart, symbol } from "./chart.js";
import { h, patch } from "./dom.js";
import { byName, nameOf } from "./status.js";
import { number, rate, size } from "./text.js";

/** Interval between two requests, in milliseconds. */
const INTERVAL = 5000;
/** The periods to choose from, in seconds. */
const PERIODS = { "5 min": 300, "15 min": 900, "1 h": 3600, "6 h": 21600, "24 h": 86400 };
const DAY = PERIODS["24 h"];

const milliseconds = (seconds) => `${rate(seconds * 1000)} ms`;

/** Charts with a line for each member, by the field of its samples. */
const OF_MEMBERS = {
  reads_per_second: { title: "Reads per second", format: rate, least: 4 },
  writes_per_second: { title: "Writes per second", format: rate, least: 4 },
  lag: { title: "Entries behind the leader", format: number, least: 20 },
  db_size: { title: "Database size", format: size, least: 1 << 20, base: 1024 },
};
/** Charts of this member, with their lines by the field of the samples. */
const OWN = [
  [{ title: "Slowest 1 % of requests", format: milliseconds, least: 0.004, colour: 3 }, { read_p99: "reads", write_p99: "writes" }],
  [{ title: "Slowest 1 % of log syncs", format: milliseconds, least: 0.004, colour: 3 }, { sync_p99: "syncs" }],
];

/** Creates the charts. `update` takes the state of the cluster. */
export function load({ signal, fail }) {
  const hint = h("p", { class: "weak" });
  const choices = h("div", { class: "segments", role: "group", "aria-label": "Period" });
  const shared = Object.entries(OF_MEMBERS).map(([field, kind]) => [chart(kind), field]);
  const own = OWN.map(([kind, lines]) => [chart(kind), lines]);
  const element = h("section", null, h("div", { class: "head" }, h("h2", null, "Load"), hint, choices),
    h("div", { class: "charts" }, [shared[0], shared[1], own[0], shared[2], shared[3], own[1]].map(([one]) => one.element)));
  let samples = [], marks = [], members = [], now = null, period = null;

  function draw() {
    if (now === null) return;
    const recorded = now - (samples[0]?.at ?? now);
    const seconds = period ?? Object.values(PERIODS).find((length) => recorded < length * 1.2 || length === PERIODS["1 h"]);
    const shown = samples.filter(({ at }) => at >= now - seconds);
    const named = (id) => nameOf(members.find((member) => member.id === id) ?? { id });
    const described = marks.map((mark) => ({ ...mark, text: mark.kind === "election" ? `${named(mark.leader)} was elected` : "Compaction" }));
    const common = { times: shown.map(({ at }) => at), marks: described, from: now - seconds, to: now };
    const self = members.find((member) => member.is_own);
    for (const [one, field] of shared) {
      one.draw({ ...common, series: members.map((member) => ({ name: nameOf(member), values: shown.map((sample) => sample.members[member.id]?.[field] ?? null) })) });
    }
    for (const [one, lines] of own) {
      one.draw({ ...common, series: Object.entries(lines).map(([field, name]) => ({ name: `${self?.name ?? ""} ${name}`, values: shown.map((sample) => sample[field]) })) });
    }
    patch(hint, samples.length < 2 ? "The first values appear 20 seconds after the start." : [symbol("election"), "Election", symbol("compaction"), "Compaction"]);
    patch(choices, Object.entries(PERIODS).map(([label, length]) =>
      h("button", { type: "button", "aria-pressed": String(length === seconds), onclick: () => draw(period = length) }, label)));
  }

  repeat(signal, INTERVAL, async () => {
    try {
      const answer = await data("load", { after: samples.at(-1)?.at ?? 0 }, signal);
      ({ now, marks } = answer);
      samples = [...samples, ...answer.samples].filter(({ at }) => at >= now - DAY);
      draw();
    } catch (error) {
      if (!error.isSilence) fail(error, hint);
    }
  });

  function update(cluster) {
    const before = members.map(nameOf).join();
    members = byName(cluster.members);
    if (members.map(nameOf).join() !== before) draw();
  }
  return { element, update };
}
