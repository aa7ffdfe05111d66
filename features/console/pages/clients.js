// The heaviest clients and prefixes of all members, and the limits file.

import { data, repeat } from "./api.js";
import { badge, bar, card, h, patch, weak } from "./dom.js";
import { table } from "./table.js";
import { rate, size } from "./text.js";

/** Interval between two requests, in milliseconds. */
const INTERVAL = 2000;

const percent = (part, label) => [`${(100 * part).toFixed(0)} %`, bar(part, label)];
/** Shows a prefix as a link. The names in parentheses are no prefixes. */
const place = (prefix) => prefix.endsWith("/") ? h("a", { class: "key", href: `#keys/${encodeURIComponent(prefix)}` }, prefix) : weak(prefix);
const figure = (head, field, format = rate) =>
  ({ head, isNumber: true, value: (row) => row[field], cell: (row) => row[field] < 0.005 ? weak("–") : format(row[field]) });

function state(row, onlyCounts) {
  if (row.refused_per_second) return badge("Refused", "bad");
  if (row.limited_per_second) return badge(onlyCounts ? "Above limit" : "Limited", "warning");
  return row.waited_seconds_per_second >= 1 && badge("Queued", "warning");
}

export function clients(main, { session, signal, fail }) {
  if (!session.is_root) {
    main.append(card("Heaviest clients", null, h("p", { class: "empty" }, "The load of clients needs the role root.")));
    return {};
  }
  let onlyCounts = false;
  const load = (caption, ...names) => table({
    caption,
    id: ({ client, prefix }) => JSON.stringify([client, prefix]),
    order: "Share",
    empty: "No client has sent a request.",
    columns: [
      ...names,
      { head: "Share", isNumber: true, value: ({ share }) => share, cell: ({ share }) => percent(share, "Share") },
      figure("Requests", "requests_per_second"),
      figure("In progress", "seconds_per_second"),
      figure("Waiting", "waited_seconds_per_second"),
      figure("Received", "received_bytes_per_second", size),
      figure("Sent", "sent_bytes_per_second", size),
      figure("Rows", "rows_per_second"),
      figure("Events", "events_per_second"),
    ],
  });
  const name = { head: "Client", value: ({ client }) => client };
  const senders = load("Clients", { ...name, cell: (row) => [row.client, " ", state(row, onlyCounts)] });
  const flows = load("Prefixes", { head: "Prefix", value: ({ prefix }) => prefix, cell: ({ prefix }) => place(prefix) }, name);
  const used = ({ bytes, limit_bytes: limit }) => bytes / limit;
  const sizes = table({
    caption: "Limits",
    id: ({ prefix, limit_bytes: limit }) => `${limit} ${prefix}`,
    order: "Used",
    columns: [
      { head: "Prefix", value: ({ prefix }) => prefix, cell: ({ prefix }) => place(prefix) },
      figure("Size", "bytes", size),
      figure("Limit", "limit_bytes", size),
      { head: "Used", isNumber: true, value: used, cell: (row) => percent(used(row), "Used") },
    ],
  });
  const summary = h("p", { class: "weak" }, "Asking the members…");
  const problems = h("div");
  const limits = card("Limits for sizes", sizes.filter, sizes.element);
  main.append(card("Heaviest clients", senders.filter, summary, problems, senders.element), card("Heaviest prefixes", flows.filter, flows.element));

  repeat(signal, INTERVAL, async () => {
    try {
      const answer = await data("clients", {}, signal);
      onlyCounts = answer.only_counts;
      patch(summary, "Averages of the last 5 to 10 seconds on all members. Requests, bytes, rows and events are per second.",
        onlyCounts && " The limits file only counts.");
      const remarks = (reasons, text) => Object.entries(reasons).map(([member, reason]) => h("p", { class: "error" }, `${text} ${member}: ${reason}`));
      patch(problems, remarks(answer.missing, "Without the clients of"), remarks(answer.limits_errors, "The previous limits remain on"));
      senders.show(answer.clients);
      flows.show(answer.flows);
      sizes.show(answer.sizes);
      if (!answer.sizes.length) limits.remove();
      else if (!limits.isConnected) main.append(limits);
    } catch (error) {
      fail(error, summary);
    }
  });
  return {};
}
