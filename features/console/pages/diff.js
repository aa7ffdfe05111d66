// Compares two texts by lines.

/** Number of equal lines that are shown around a change. */
const CONTEXT = 3;
/** Largest table for the comparison. Beyond it, the changed part is shown as replaced. */
const CELLS_MAX = 4_000_000;

/** Returns the lines of both texts. `sign` is `-` for the old text, `+` for the new one, and a space for both. */
export function difference(before, after) {
  const a = before.split("\n"), b = after.split("\n");
  let start = 0, end = 0;
  while (start < a.length && start < b.length && a[start] === b[start]) start += 1;
  while (end < a.length - start && end < b.length - start && a.at(-1 - end) === b.at(-1 - end)) end += 1;
  const old = a.slice(start, a.length - end), fresh = b.slice(start, b.length - end);
  if (!old.length && !fresh.length) return [{ sign: " ", text: "(no difference)" }];
  const equal = (lines) => lines.map((text) => ({ sign: " ", text }));
  const lines = [...equal(a.slice(0, start)), ...middle(old, fresh), ...equal(a.slice(a.length - end))];
  return lines.flatMap((line, place) => {
    const isNear = lines.slice(Math.max(0, place - CONTEXT), place + CONTEXT + 1).some(({ sign }) => sign !== " ");
    if (isNear) return [line];
    const wasNear = lines.slice(Math.max(0, place - 1 - CONTEXT), place + CONTEXT).some(({ sign }) => sign !== " ");
    return wasNear || place === 0 ? [{ sign: " ", text: "…" }] : [];
  });
}

/** Compares the changed part with the longest common subsequence. */
function middle(old, fresh) {
  const removed = (text) => ({ sign: "-", text }), added = (text) => ({ sign: "+", text });
  if (old.length * fresh.length > CELLS_MAX) return [...old.map(removed), ...fresh.map(added)];
  const width = fresh.length + 1;
  const common = new Uint32Array((old.length + 1) * width);
  for (let i = old.length - 1; i >= 0; i -= 1) {
    for (let j = fresh.length - 1; j >= 0; j -= 1) {
      common[i * width + j] = old[i] === fresh[j] ? common[(i + 1) * width + j + 1] + 1
        : Math.max(common[(i + 1) * width + j], common[i * width + j + 1]);
    }
  }
  const lines = [];
  let i = 0, j = 0;
  while (i < old.length || j < fresh.length) {
    if (i < old.length && j < fresh.length && old[i] === fresh[j]) {
      lines.push({ sign: " ", text: old[i] });
      [i, j] = [i + 1, j + 1];
    } else if (j === fresh.length || (i < old.length && common[(i + 1) * width + j] >= common[i * width + j + 1])) lines.push(removed(old[i++]));
    else lines.push(added(fresh[j++]));
  }
  return lines;
}
