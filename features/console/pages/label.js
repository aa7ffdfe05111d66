// Shows keys in the pages.

import { h } from "./dom.js";
import { keyText } from "./text.js";

/** Number of characters that a long key keeps at each of its ends. */
const KEPT = 80;
const LETTER = "[\\u0590-\\u08ff\\ufb1d-\\ufdff\\ufe70-\\ufefc\\u{10800}-\\u{10fff}\\u{1e800}-\\u{1efff}]";
/** Words of scripts that run from right to left. */
const RIGHT_TO_LEFT = new RegExp(`(${LETTER}+(?: ${LETTER}+)*)`, "u");

/** Returns nodes with a text whose parts keep their order. A browser would swap neighbouring parts that run from right to left. */
export const ordered = (text) => text.split(RIGHT_TO_LEFT).map((part, place) => place % 2 ? h("bdi", null, part) : part);

/** Whether a key may be too long for a list. */
export const isLong = (bytes) => bytes.length > 3 * KEPT;

/** Returns nodes with a key for a list. A long key loses its middle. */
export function keyLabel(bytes) {
  const text = keyText(bytes), letters = text.length > 3 * KEPT ? Array.from(text) : [];
  if (letters.length <= 3 * KEPT) return ordered(text);
  return [ordered(letters.slice(0, KEPT).join("")), h("span", { class: "weak" }, ` … ${letters.length - 2 * KEPT} more … `), ordered(letters.slice(-KEPT).join(""))];
}

/** Creates a title with a whole key. A long one scrolls, also with the keyboard. */
export const keyTitle = (bytes) => h("h2", { class: "key", tabindex: bytes.length > KEPT && "0" }, ordered(keyText(bytes)));
