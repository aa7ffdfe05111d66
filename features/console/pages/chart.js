// Line charts of the last hour.

import { h, svg } from "./dom.js";
import { time } from "./text.js";

const WIDTH = 480, HEIGHT = 150, LEFT = 4, TOP = 8, BOTTOM = 18;
const HOUR = 3600;

/** Returns a round number that is at least `value`. */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value || 1));
  return [1, 2, 5, 10].map((factor) => factor * power).find((round) => round >= value);
}

/** Creates a chart. `draw` takes series with a name and points of time and value; null is a gap. */
export function chart(title, format) {
  const legend = h("p", { class: "legend" });
  const drawing = svg("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img" });
  const element = h("figure", null, h("figcaption", null, title), legend, drawing);
  let series = [], from = 0;

  /** Shows the values at one sample, which is the last one unless the pointer is on another. */
  function read(place) {
    const moment = series[0]?.points.at(place)?.[0];
    if (moment === undefined) return legend.replaceChildren("No values yet");
    const value = ({ points }) => points.at(place)[1] === null ? "none" : format(points.at(place)[1]);
    legend.replaceChildren(...series.map((one, line) => h("span", { class: `line${line}` }, `${one.name} `, h("b", null, value(one)))),
      h("span", { class: "weak" }, time(new Date(moment * 1000))));
  }

  drawing.addEventListener("pointermove", (event) => {
    const points = series[0]?.points ?? [];
    if (!points.length) return;
    const box = drawing.getBoundingClientRect();
    const moment = from + HOUR * (event.clientX - box.left) / box.width;
    const distance = (point) => Math.abs(point[0] - moment);
    read(points.reduce((best, point, place) => distance(point) < distance(points[best]) ? place : best, 0));
  });
  drawing.addEventListener("pointerleave", () => read(-1));

  function draw(given) {
    series = given;
    const last = series[0].points.at(-1)?.[0] ?? Date.now() / 1000;
    from = last - HOUR;
    const largest = ceiling(Math.max(0, ...series.flatMap(({ points }) => points.map((point) => point[1] ?? 0))));
    const x = (moment) => (LEFT + (WIDTH - 2 * LEFT) * (moment - from) / HOUR).toFixed(1);
    const y = (value) => (TOP + (HEIGHT - TOP - BOTTOM) * (1 - value / largest)).toFixed(1);
    const line = ({ points }, place) => {
      let pen = "M";
      const path = points.map(([moment, value]) => {
        if (value === null) {
          pen = "M";
          return "";
        }
        const step = `${pen}${x(moment)} ${y(value)}`;
        pen = "L";
        return step;
      });
      return svg("path", { class: `line${place}`, d: path.join("") });
    };
    const grid = [0, 0.5, 1].map((share) => svg("path", { class: "grid", d: `M0 ${y(share * largest)}H${WIDTH}` }));
    const label = (place, anchor, text) => svg("text", { x: place, y: HEIGHT - 4, "text-anchor": anchor }, text);
    drawing.replaceChildren(...grid, svg("text", { x: LEFT, y: TOP + 12 }, format(largest)),
      label(0, "start", "1 hour ago"), label(WIDTH / 2, "middle", "30 min"), label(WIDTH, "end", "now"), ...series.map(line));
    drawing.setAttribute("aria-label", `${title}, largest value below ${format(largest)}`);
    read(-1);
  }
  return { element, draw };
}
