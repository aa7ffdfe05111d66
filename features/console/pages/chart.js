// Line charts over time, with axes and with marks for events.

import { h, patch, svg } from "./dom.js";
import { time } from "./text.js";

const HEIGHT = 168, LEFT = 62, RIGHT = 10, TOP = 14, BOTTOM = 24;
/** Number of colours. Further lines repeat them. */
const COLOURS = 7;
/** Distances between two labels of the time axis, in seconds. */
const STEPS = [60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200];
/** Least room for a label of the time axis, in pixels. */
const LABEL = 64;

/** Returns the values of the vertical axis: round numbers from 0 to at least `largest`. `base` is 1,024 for bytes. */
function scale(largest, base) {
  const unit = base ** Math.floor(Math.log(largest) / Math.log(base));
  const power = unit * 10 ** Math.floor(Math.log10(largest / unit / 4));
  const step = [1, 2, 5, 10].map((factor) => factor * power).find((round) => 4 * round >= largest);
  return Array.from({ length: Math.ceil(largest / step) + 1 }, (_, place) => place * step);
}

/** Creates the symbol of a kind of event. */
export const symbol = (kind) => h("span", { class: `symbol ${kind}` });

/**
 * Creates a chart. `format` shows a value, `least` is the lowest end of its axis, and `colour` that of its first line. `draw` takes the `times`
 * of the samples in seconds, `series` with a name and one value for each time, `marks` with time, kind and text, and the period
 * `from` and `to`. Null is a gap.
 */
export function chart({ title, format, least, base = 10, colour = 0 }) {
  const legend = h("p", { class: "legend" });
  const when = h("span", { class: "weak" });
  const drawing = svg("svg", { height: HEIGHT, role: "img", onpointermove: ({ offsetX }) => point(offsetX), onpointerleave: () => point(null) });
  const lines = svg("g"), cursor = svg("g");
  drawing.append(lines, cursor);
  const element = h("figure", { class: "card" }, h("figcaption", null, title, when), legend, drawing);
  let shown = null, pointer = null, width = 0;
  const x = (moment) => LEFT + (width - LEFT - RIGHT) * (moment - shown.from) / (shown.to - shown.from);

  /** Shows the values of the sample at the pointer, or of the last one. */
  function point(place) {
    pointer = place;
    if (!shown) return;
    const { times, series } = shown;
    const distance = (at) => Math.abs(x(times[at]) - pointer);
    const at = pointer === null ? times.length - 1 : times.reduce((best, _, other) => distance(other) < distance(best) ? other : best, 0);
    const isPointed = pointer !== null && times.length > 0;
    patch(legend, series.map(({ name, values }, line) => h("span", { class: `line${(colour + line) % COLOURS}` }, `${name} `, h("b", null, (values[at] ?? null) === null ? "–" : format(values[at])))));
    patch(when, isPointed && time(new Date(times[at] * 1000)));
    patch(cursor, isPointed && svg("path", { class: "cursor", d: `M${x(times[at])} ${TOP}V${HEIGHT - BOTTOM}` }));
  }

  function draw(given) {
    shown = given;
    width = drawing.clientWidth;
    if (!shown || !width) return;
    const { times, series, marks, from, to } = shown;
    const largest = series.reduce((most, { values }) => values.reduce((a, b) => Math.max(a, b ?? 0), most), 0);
    const levels = scale(Math.max(least, largest), base);
    const y = (value) => (TOP + (HEIGHT - TOP - BOTTOM) * (1 - value / levels.at(-1))).toFixed(1);
    const step = STEPS.find((seconds) => x(from + seconds) - LEFT >= LABEL) ?? STEPS.at(-1);
    const zone = 60 * new Date().getTimezoneOffset(), ticks = [];
    for (let tick = Math.ceil((from - zone) / step) * step + zone; x(tick) < width - 18; tick += step) ticks.push(tick);
    // A line of length 0 is a dot, so a value between two gaps is visible.
    const path = (values) => values.map((value, at) => value === null ? "" : `${(values[at - 1] ?? null) === null ? "M" : "L"}${x(times[at]).toFixed(1)} ${y(value)}h0`).join("");
    const mark = ({ at, kind, text }) => svg("path", {
      class: kind,
      d: kind === "election" ? `M${x(at)} ${TOP}V${HEIGHT - BOTTOM}` : `M${x(at)} ${TOP}l4-7h-8z`,
    }, svg("title", null, `${time(new Date(at * 1000))} ${text}`));
    patch(lines,
      svg("g", null, levels.map((level) => [svg("path", { class: "grid", d: `M${LEFT} ${y(level)}H${width - RIGHT}` }),
        svg("text", { x: LEFT - 8, y: y(level), dy: 4, "text-anchor": "end" }, level ? format(level) : "0")])),
      svg("g", null, ticks.map((tick) => svg("text", { x: x(tick), y: HEIGHT - 5, "text-anchor": "middle" }, time(new Date(tick * 1000)).slice(0, 5)))),
      svg("g", null, series.map(({ values }, line) => svg("path", { class: `line line${(colour + line) % COLOURS}`, d: path(values) }))),
      svg("g", null, marks.filter(({ at }) => at >= from && at <= to).map(mark)));
    drawing.setAttribute("aria-label", `${title}, at most ${format(largest)}`);
    point(pointer);
  }

  new ResizeObserver(() => requestAnimationFrame(() => draw(shown))).observe(element);
  return { element, draw };
}
