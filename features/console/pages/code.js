// Shows a value as text, with colours and folding for JSON and YAML.

import { button, h, patch } from "./dom.js";
import { INVISIBLE, counted } from "./text.js";

/** Number of characters that are shown at first. The browser needs seconds to lay out a megabyte. */
const FIRST = 30000;
/** Most invisible characters that are marked in a text. */
const MARKS_MAX = 5000;
/** Lines that are folded at first: the bookkeeping of Kubernetes. */
const UNINTERESTING = /^\s*"?managedFields"?:/;

const STRING = String.raw`"[^"\\]*(?:\\.[^"\\]*)*"`;
/** The parts of a line: indentation, name, colon, value, comma. */
const PARTS = {
  json: new RegExp(`^( *)(?:(${STRING})(: ))?(.*?)(,?)$`, "s"),
  yaml: new RegExp(`^((?: |- )*)(?:(${STRING}|[^":]+)(: |:$))?(.*)()$`, "s"),
};
const UNSEEN = new RegExp(`((?![\\n\\t])[${INVISIBLE}])`, "u");

/** Returns nodes with the same text, in which a label marks each invisible character. */
export function visible(text) {
  const parts = text.split(UNSEEN);
  const mark = (letter) => h("span", { class: "control", "data-code": letter === "\r" ? "CR" : letter.codePointAt(0).toString(16).padStart(2, "0") }, letter);
  return [parts.slice(0, 2 * MARKS_MAX).map((part, place) => place % 2 ? mark(part) : part), parts.slice(2 * MARKS_MAX).join("")];
}

function kindOf(value) {
  if (/^-?\d/.test(value)) return "number";
  if (/^(true|false|null)$/.test(value)) return "word";
  return /^[[\]{}|]/.test(value) ? null : "string";
}

function coloured(line, language) {
  const [, indentation, name, colon, value, comma] = PARTS[language].exec(line);
  return [indentation, name && h("span", { class: "name" }, visible(name)), colon, value && h("span", { class: kindOf(value) }, visible(value)), comma];
}

/** Returns the column of the first character. An empty line belongs to the lines around it. */
const depthOf = (line) => line ? line.search(/[^ ]|$/) : Infinity;

/** Creates a view of a value. `show` takes one of its `forms`. Folded lines stay folded when the value changes. */
export function code(form) {
  const text = h("pre", { tabindex: "0", role: "group", "aria-label": "Value" });
  const rest = h("p");
  /** The choices of the user, by the names that lead to a line. */
  const folded = new Map();
  let whole = "", lines = [], language, limit = FIRST;

  /** Returns the nodes of the lines that fit the limit, and the number of characters behind them. */
  function outline() {
    const nodes = [], parents = [{ depth: -1, path: "", count: 0 }];
    let shown = 0, passed = 0, block = Infinity;
    for (let at = 0; at < lines.length && shown < limit; at += 1) {
      const line = lines[at], depth = depthOf(line), number = at + 1;
      if (depth <= block) block = Infinity;
      const isText = block < Infinity || !line;
      let toggle = null, isFolded = false;
      if (!isText) {
        while (parents.at(-1).depth >= depth) parents.pop();
        if (at + 1 < lines.length && depthOf(lines[at + 1]) > depth) {
          const parent = parents.at(-1);
          const path = `${parent.path}/${/^ *([{[]|- .*)$/.test(line) ? parent.count++ : line}`;
          parents.push({ depth, path, count: 0 });
          isFolded = folded.get(path) ?? UNINTERESTING.test(line);
          const next = !isFolded;
          toggle = h("button", { type: "button", "aria-label": `Line ${number}`, "aria-expanded": String(next), onclick: () => draw(folded.set(path, next)) });
        }
        if (language === "yaml" && /(: |- )\|[+-]?$/.test(line)) block = depthOf(lines[at + 1] ?? "") - 1;
      }
      const part = line.slice(0, limit - shown);
      shown += part.length + 1;
      passed += part.length + 1;
      for (; isFolded && at + 1 < lines.length && depthOf(lines[at + 1]) > depth; at += 1) passed += lines[at + 1].length + 1;
      nodes.push(h("span", { class: "line", "data-id": number }, toggle,
        h("span", { class: isFolded && "folded" }, isText ? h("span", { class: "string" }, visible(part)) : coloured(part, language)), at + 1 < lines.length && "\n"));
    }
    return [nodes, whole.length - passed];
  }

  function draw() {
    const [nodes, left] = language ? outline() : [visible(whole.slice(0, limit)), whole.length - limit];
    text.className = language ? "outline" : "";
    patch(text, nodes);
    rest.hidden = left <= 0;
    patch(rest, left > 0 && button(`Show more (${counted(left, "character")} left)`, () => draw(limit *= 4), { class: "small" }));
  }

  function show(given) {
    [whole, language] = [given.text(), given.language];
    lines = language ? whole.split("\n") : [];
    draw();
  }

  show(form);
  return { element: h("div", { class: "code" }, text, rest), show };
}
