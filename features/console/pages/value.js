// One key: its value in several forms, and its history.

import { call, change, watch } from "./api.js";
import { ask } from "./change.js";
import { difference } from "./diff.js";
import { button, copy, h } from "./dom.js";
import { link, removeRange } from "./keys.js";
import { kubernetes, prepare } from "./protobuf.js";
import { base64Of, bytesOf, counted, encode, etcdctl, hexDump, keyText, number, prefixRange, size, time, utf8 } from "./text.js";
import { yaml } from "./yaml.js";

/** Number of earlier revisions that are loaded at once. */
const REVISIONS = 10;
/** Largest part of a value that is shown as hexadecimal digits, in bytes. */
const HEX_MAX = 64 << 10;
/** Pause before a value is loaded again after an error, in milliseconds. */
const PAUSE = 3000;
/** Number of keys that are suggested for one that does not exist. */
const SUGGESTED = 20;
/** Pause between two questions whether the history is complete, in milliseconds. */
const PROGRESS = 200;

function json(text) {
  try {
    const value = JSON.parse(text);
    return typeof value === "object" && value !== null ? value : null;
  } catch {
    return null;
  }
}

/** Returns the forms in which a value can be shown. The best one is first. */
function forms(bytes) {
  const text = utf8(bytes);
  const object = text && json(text);
  const resource = kubernetes(bytes);
  const rest = bytes.length > HEX_MAX ? `\n… ${size(bytes.length - HEX_MAX)} more` : "";
  return [
    resource && ["Kubernetes", () => yaml(resource)],
    object && ["JSON", () => JSON.stringify(object, null, 2)],
    object && ["YAML", () => yaml(object)],
    text !== null && ["Text", () => text],
    ["Hex", () => hexDump(bytes.subarray(0, HEX_MAX), matchMedia("(max-width: 50rem)").matches ? 8 : 16) + rest],
  ].filter(Boolean);
}

/** Returns the text in which two values are compared. */
const comparable = (bytes) => forms(bytes)[0][1]();

export function showKey(element, key, { session, fail, hasLeader, changed }) {
  const name = base64Of(key);
  const closing = new AbortController();
  let watcher = null;
  /** The pair; null if the key does not exist, and undefined at first. */
  let current;

  const back = h("a", { class: "back", href: "#keys" }, "Back to the tree");
  back.addEventListener("click", (event) => {
    event.preventDefault();
    element.parentElement.classList.remove("chosen");
  });
  const title = h("h2", { class: "key" }, keyText(key));
  const notice = h("p", { class: "weak", role: "status" });
  const body = h("div");
  element.replaceChildren(back, title, notice, body);

  async function load() {
    try {
      // Without a leader, only this member's own data can be read.
      const serializable = !hasLeader();
      const { kvs, header } = await call("kv/range", { key: name, serializable }, closing.signal);
      if (serializable) notice.textContent = "This value may be old, because the cluster has no leader.";
      const before = current;
      current = kvs?.[0] ?? null;
      if (before !== undefined && !before !== !current) changed();
      if (current) await prepare(bytesOf(current.value));
      if (current) show();
      else await showMissing();
      if (!closing.signal.aborted) follow(Number(header.revision) + 1);
    } catch (error) {
      if (!error.isSilence) return fail(error, body);
      notice.textContent = "The member does not answer. This value may be old.";
      retry();
    }
  }

  const retry = () => setTimeout(() => closing.signal.aborted || load(), PAUSE);

  /** Loads the value again after each change. */
  function follow(revision) {
    watcher?.close();
    watcher = watch({ key: name, start_revision: String(revision) }, {
      events: () => {
        notice.textContent = `Changed at ${time(new Date())}`;
        load();
      },
      ended: retry,
    });
  }

  function show() {
    const value = bytesOf(current.value);
    const lease = current.lease && BigInt.asUintN(64, BigInt(current.lease)).toString(16);
    const facts = [["Size", size(value.length)], ["Changed at revision", number(current.mod_revision)],
      ["Created at revision", number(current.create_revision)], ["Version", number(current.version)],
      lease && ["Lease", h("a", { href: `#leases/${lease}` }, lease)]].filter(Boolean);
    const tabs = [...forms(value).map(([label, text]) => [label, () => plain(text())]), ["History", history]];
    body.replaceChildren(
      h("dl", { class: "facts" }, facts.map(([term, fact]) => h("div", null, h("dt", null, term), h("dd", null, fact)))),
      h("p", { class: "actions" },
        utf8(value) !== null && button("Copy the value", () => copy(utf8(value))),
        session.allows_changes && utf8(value) !== null && button("Edit", () => edit(value)),
        session.allows_changes && button("Delete", () => removeRange(session, { key: name }, ["del"], key), { class: "danger" })),
      tabList(tabs));
  }

  const plain = (text) => h("pre", { tabindex: "0", "aria-label": "Value" }, text || h("span", { class: "weak" }, "(empty)"));

  /** Replaces the value, unless somebody else has changed the key meanwhile. A lease remains. */
  async function put(value) {
    const revision = current?.mod_revision ?? "0";
    const { succeeded } = await change("kv/txn", {
      compare: [{ key: name, target: "MOD", result: "EQUAL", mod_revision: revision }],
      success: [{ request_put: { key: name, value: base64Of(value), ignore_lease: current !== null } }],
    });
    if (!succeeded) throw new Error("The key has changed since you opened it. Look at the new value first.");
    await load();
  }

  const putCommand = (value) => etcdctl(session.user, current ? ["put", "--ignore-lease"] : ["put"], [key, value]);

  function edit(value) {
    const field = h("textarea", { id: "value", rows: "14", spellcheck: "false" });
    field.value = utf8(value);
    return ask({
      title: "Edit the value",
      content: [h("label", { for: "value" }, keyText(key)), field],
      command: () => putCommand(encode(field.value)),
      label: "Put",
      act: () => put(encode(field.value)),
    });
  }

  const restoration = (kv) => session.allows_changes && button("Restore", () => ask({
    title: `Restore the value of revision ${number(kv.mod_revision)}?`,
    content: [plain(comparable(bytesOf(kv.value)))],
    command: putCommand(bytesOf(kv.value)),
    label: "Restore",
    act: () => put(bytesOf(kv.value)),
  }), { class: "small" });

  /** Shows revisions, newest first, each with its difference from the one before. */
  function history() {
    const list = h("ol", { class: "history" });
    const state = h("p", { class: "weak" });
    const more = button("Earlier revisions", () => extend());
    let next = current;

    async function before(kv) {
      if (Number(kv.version) === 1) return null;
      const { kvs } = await call("kv/range", { key: name, revision: String(Number(kv.mod_revision) - 1) }, closing.signal);
      return kvs?.[0] ?? null;
    }

    async function extend() {
      try {
        for (let count = 0; next && count < REVISIONS; count += 1) {
          const kv = next;
          next = await before(kv).catch((error) => {
            if (!/compacted/.test(error.message)) throw error;
            state.textContent = "Earlier revisions were compacted.";
            return null;
          });
          const changes = next && difference(comparable(bytesOf(next.value)), comparable(bytesOf(kv.value)));
          list.append(h("li", null,
            h("p", null, h("b", null, `Revision ${number(kv.mod_revision)}`), kv === current ? " (current) " : " ", kv !== current && restoration(kv)),
            changes ? h("pre", { tabindex: "0", "aria-label": "Difference" }, changes.map(({ sign, text }) =>
              h("span", { class: { "+": "added", "-": "removed" }[sign] ?? "same" }, `${sign} ${text}\n`)))
              : plain(comparable(bytesOf(kv.value)))));
        }
        more.hidden = !next;
      } catch (error) {
        fail(error, state);
      }
    }
    extend();
    return h("div", null, list, state, more);
  }

  /** Shows longer keys and earlier values of a key that does not exist. */
  async function showMissing() {
    const found = h("ol", { class: "history" });
    const state = h("p", { class: "weak", role: "status" }, "Searching the history…");
    const { kvs = [] } = await call("kv/range", { ...prefixRange(key), keys_only: true, limit: String(SUGGESTED) }, closing.signal).catch(() => ({}));
    const longer = kvs.map((kv) => bytesOf(kv.key)).map((other) => h("li", null, h("a", { href: link(other) }, keyText(other))));
    body.replaceChildren(h("p", null, "This key does not exist."),
      longer.length ? h("div", null, h("h3", null, "Keys that begin with it"), h("ul", { class: "plain" }, longer)) : "",
      h("h3", null, "Earlier values"), found, state);
    await new Promise((resolve) => {
      let search = null, timer = null, deletions = 0;
      const end = (text) => {
        clearInterval(timer);
        search?.close();
        state.textContent = text;
        resolve();
      };
      const begin = (revision) => {
        search?.close();
        search = watch({ key: name, start_revision: String(revision), filters: ["NOPUT"], prev_kv: true }, {
          events: async (events) => {
            deletions += events.length;
            await Promise.all(events.map(({ prev_kv: last }) => last && prepare(bytesOf(last.value))));
            for (const { kv, prev_kv: last } of events.slice(-REVISIONS)) {
              found.prepend(h("li", null, h("p", null, h("b", null, `Deleted at revision ${number(kv.mod_revision)}`), " ", last && restoration(last)),
                last ? plain(comparable(bytesOf(last.value))) : h("p", { class: "weak" }, "The value was compacted.")));
            }
            while (found.children.length > REVISIONS) found.lastChild.remove();
          },
          compacted: (compacted) => setTimeout(() => begin(compacted + 1)),
          progress: () => end(deletions ? `${counted(deletions, "deletion")} since the last compaction.` : "It has not been deleted since the last compaction."),
          ended: (reason) => reason && !/compacted/.test(reason) && end(`The history is not available: ${reason}`),
        });
      };
      begin(1);
      timer = setInterval(() => search.askProgress(), PROGRESS);
      closing.signal.addEventListener("abort", () => end(""));
    });
  }

  load();
  return {
    close: () => {
      closing.abort();
      watcher?.close();
    },
  };
}

/** Creates tabs. Each has a label and a function that creates its content. */
function tabList(tabs) {
  const panel = h("div", { role: "tabpanel", id: "panel", "aria-labelledby": "tab0" });
  const choose = (place) => {
    buttons.forEach((tab, at) => {
      tab.setAttribute("aria-selected", at === place);
      tab.tabIndex = at === place ? 0 : -1;
    });
    panel.setAttribute("aria-labelledby", `tab${place}`);
    panel.replaceChildren(tabs[place][1]());
  };
  const buttons = tabs.map(([label], place) => h("button", {
    type: "button", role: "tab", id: `tab${place}`, "aria-controls": "panel",
    onclick: () => choose(place),
    onkeydown: (event) => {
      const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
      if (!step) return;
      const next = (place + step + tabs.length) % tabs.length;
      choose(next);
      buttons[next].focus();
    },
  }, label));
  choose(0);
  return h("div", null, h("div", { role: "tablist", "aria-label": "Form of the value" }, buttons), panel);
}
