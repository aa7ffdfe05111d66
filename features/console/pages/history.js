// Earlier values of a key.

import { call, readDeletions } from "./api.js";
import { code } from "./code.js";
import { difference } from "./diff.js";
import { button, h, patch, weak } from "./dom.js";
import { forms } from "./forms.js";
import { prepare } from "./protobuf.js";
import { bytesOf, counted, number } from "./text.js";

/** Number of earlier revisions that are loaded at once. */
const REVISIONS = 10;

const whole = (kv) => code(forms(bytesOf(kv.value))[0]).element;

/**
 * Shows the revisions up to the pair `newest`, each with its difference from the one before. `restoration` creates the button for a pair.
 * `changed` offers the revisions up to a later pair; they do not appear by themselves, because they would move the text.
 */
export function history(newest, { restoration, signal, fail }) {
  const offer = h("p", { hidden: true });
  const content = h("div");

  function list(first) {
    const items = h("ol", { class: "history" });
    const state = h("p", { class: "weak" });
    const more = button("Earlier revisions", extend, { hidden: true });
    let next = first;

    async function before(kv) {
      if (Number(kv.version) === 1) return null;
      try {
        const { kvs } = await call("kv/range", { key: kv.key, revision: String(Number(kv.mod_revision) - 1), serializable: true }, signal);
        await prepare(bytesOf(kvs[0].value));
        return kvs[0];
      } catch (error) {
        if (!/compacted/.test(error.message)) throw error;
        state.textContent = "Earlier revisions were compacted.";
        return null;
      }
    }

    async function extend() {
      try {
        for (let count = 0; next && count < REVISIONS; count += 1) {
          const kv = next;
          next = await before(kv);
          items.append(h("li", null,
            h("p", { class: "actions" }, h("b", null, `Revision ${number(kv.mod_revision)}`), weak(`version ${number(kv.version)}`), kv !== first && restoration(kv)),
            next ? difference(bytesOf(next.value), bytesOf(kv.value)) : whole(kv)));
        }
        more.hidden = !next;
      } catch (error) {
        fail(error, state);
      }
    }

    newest = first;
    offer.hidden = true;
    content.replaceChildren(items, state, more);
    extend();
  }

  function changed(kv) {
    offer.hidden = kv.mod_revision === newest.mod_revision;
    patch(offer, button("Show newer revisions", () => list(kv), { class: "small" }));
  }

  list(newest);
  return { element: h("div", null, offer, content), changed };
}

/** Shows the last values of a key before each of its deletions. `key` is in Base64. */
export function deletedValues(key, { restoration, signal, fail }) {
  const items = h("ol", { class: "history" });
  const state = h("p", { class: "weak", role: "status" }, "Searching the history…");
  let last = [], count = 0;
  const found = (events) => {
    count += events.length;
    last = [...last, ...events].slice(-REVISIONS);
  };
  readDeletions({ key, prev_kv: true }, found, signal).then(async () => {
    for (const { kv, prev_kv: old } of last.reverse()) {
      await prepare(bytesOf(old?.value));
      items.append(h("li", null, h("p", { class: "actions" }, h("b", null, `Deleted at revision ${number(kv.mod_revision)}`), old && restoration(old)),
        old ? whole(old) : h("p", { class: "weak" }, "The value was compacted.")));
    }
    state.textContent = count ? `${counted(count, "deletion")} since the last compaction.` : "It has not been deleted since the last compaction.";
  }).catch((error) => fail(error, state));
  return [items, state];
}
