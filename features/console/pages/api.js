// Calls the server with the user's token. The token stays in this tab.

import { readable } from "./access.js";
import { base64Of } from "./text.js";

const TOKEN = "stanchion-token";
/** Pause between two questions whether a history is complete, in milliseconds. */
const PROGRESS = 200;
/** Explanations for the errors of the API that users meet in normal operation. */
const EXPLANATIONS = [
  [/^permission denied/, "Permission denied: your roles do not allow this."],
  [/^no leader/, "The cluster has no leader. This works again when a majority of the members is connected."],
  [/^request timed out/, "The request timed out: the cluster is overloaded, or lacks a majority of its members. A change may still take effect."],
];

export class ApiError extends Error {
  constructor(message, status) {
    const text = message.replace(/^etcdserver: /, "");
    super(EXPLANATIONS.find(([pattern]) => pattern.test(text))?.[1] ?? text);
    this.status = status;
  }
  /** Whether the user has to log in, for the first time or again. */
  get needsLogin() {
    return this.status === 401 || /user name is empty|invalid auth token|revision of auth store is old/.test(this.message);
  }
  get isDenied() {
    return /^Permission denied/.test(this.message);
  }
  /** Whether the member did not answer at all. */
  get isSilence() {
    return this.status === 0;
  }
}

export const token = () => sessionStorage.getItem(TOKEN);

/** Asks the user to log in again. Resolves when there is a new token. */
let renew = null;
export const whenTokenEnds = (action) => { renew = action; };

/** Sends a request. If the token has ended, the request waits for a new one, so that the page keeps its state. */
async function send(path, body, signal, timeout) {
  for (;;) {
    const used = token();
    try {
      return await sendOnce(path, body, timeout ? AbortSignal.timeout(timeout) : signal);
    } catch (error) {
      if (!error.needsLogin) throw error;
      if (token() === used) await renew();
    }
  }
}

/** Returns the response after its status was checked. */
async function sendOnce(path, body, signal) {
  const headers = { "content-type": "application/json" };
  if (token() && !path.endsWith("/authenticate")) headers.authorization = token();
  let response;
  try {
    response = await fetch(path, { method: "POST", headers, body: JSON.stringify(body ?? {}), signal, cache: "no-store" });
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new ApiError("The member does not answer.", 0);
  }
  if (response.ok) return response;
  const text = await response.text();
  let message = text.trim();
  try {
    const answer = JSON.parse(text);
    message = answer.message ?? answer.error?.message ?? message;
  } catch { /* The error is plain text. */ }
  throw new ApiError(message || `HTTP status ${response.status}`, response.status);
}

const whole = async (response) => {
  try {
    return await response.json();
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new ApiError("The answer of the member ended early.", 0);
  }
};

/** Calls the JSON API, for example `kv/range`. */
export const call = async (path, body, signal) => whole(await send(`/v3/${path}`, body, signal));
/** Asks the console's own endpoints. `timeout` in milliseconds takes the place of the signal. */
export const data = async (name, body, signal, timeout) => whole(await send(`data/${name}`, body, signal, timeout));
/** Changes something through the JSON API. These paths exist only with `--console-writes`. */
export const change = async (path, body, signal) => whole(await send(`change/v3/${path}`, body, signal));
/** Begins a change whose response is a stream. */
export const changeStream = (path, body, signal) => send(`change/v3/${path}`, body, signal);

/** Yields the answers of an endpoint that reads keys in parts, for all keys below a prefix that the user may read. */
export async function* parts(name, session, prefix, question, signal) {
  const ranges = readable(session, prefix);
  for (const range of ranges) {
    for (let from = range.key; from;) {
      const answer = await data(name, { ...question, prefix: base64Of(prefix), from, end: range.range_end }, signal);
      from = answer.next;
      yield { ...answer, isLast: !from && range === ranges.at(-1) };
    }
  }
}

export const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

/** Repeats an action until the signal, while the tab is visible. An expensive action takes at most a tenth of the time. */
export async function repeat(signal, interval, action) {
  while (!signal.aborted) {
    const began = performance.now();
    await action();
    await sleep(Math.min(60000, Math.max(interval, 10 * (performance.now() - began))));
    while (document.hidden && !signal.aborted) await sleep(500);
  }
}

export async function logIn(name, password) {
  const answer = await whole(await sendOnce("/v3/auth/authenticate", { name, password }));
  sessionStorage.setItem(TOKEN, answer.token);
}

export const logOut = () => sessionStorage.removeItem(TOKEN);

/** Opens a watch. `listeners` has `created`, `events`, `progress` and `ended`. Returns the socket. */
export function watch(request, listeners) {
  const url = new URL("/v3/watch", location.href);
  url.protocol = url.protocol.replace("http", "ws");
  const socket = token() ? new WebSocket(url, ["Bearer", token()]) : new WebSocket(url);
  let reason = null, isClosed = false;
  socket.onopen = () => socket.send(JSON.stringify({ create_request: request }));
  socket.onmessage = ({ data: text }) => {
    if (isClosed) return;
    const { result, error } = JSON.parse(text);
    if (error) reason = error.message;
    else if (result.canceled) {
      const compacted = Number(result.compact_revision ?? 0);
      reason = compacted ? "the revisions were compacted" : result.cancel_reason || "the server ended the watch";
      if (compacted) listeners.compacted?.(compacted);
      socket.close();
    } else if (result.created) listeners.created?.(result);
    else if (result.events) listeners.events?.(result.events, result);
    else listeners.progress?.(result);
  };
  socket.onclose = () => isClosed || listeners.ended?.(reason);
  return {
    close: () => {
      isClosed = true;
      socket.close();
    },
    askProgress: () => socket.readyState === WebSocket.OPEN && socket.send('{"progress_request":{}}'),
  };
}

/**
 * Reads the deletions in a range since the last compaction, and passes their events to `found`. `request` has the range and
 * further fields of a watch. Resolves to the revision of the compaction, or 0.
 */
export function readDeletions(request, found, signal) {
  return new Promise((resolve, reject) => {
    let watcher = null;
    const timer = setInterval(() => watcher.askProgress(), PROGRESS);
    const end = (settle, result) => {
      clearInterval(timer);
      watcher.close();
      settle(result);
    };
    const begin = (compacted) => {
      watcher?.close();
      watcher = watch({ ...request, start_revision: String(compacted + 1), filters: ["NOPUT"], fragment: true }, {
        events: found,
        compacted: begin,
        progress: () => end(resolve, compacted),
        ended: (reason) => end(reject, new ApiError(reason ?? "The member does not answer.", reason ? 400 : 0)),
      });
    };
    begin(0);
    if (signal.aborted) end(reject, signal.reason);
    signal.addEventListener("abort", () => end(reject, signal.reason));
  });
}
