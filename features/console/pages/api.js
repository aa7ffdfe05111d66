// Calls the server with the user's token. The token stays in this tab.

const TOKEN = "stanchion-token";

export class ApiError extends Error {
  constructor(message, status) {
    super(message);
    this.status = status;
  }
  /** Whether the user has to log in, for the first time or again. */
  get needsLogin() {
    return this.status === 401 || /user name is empty|invalid auth token|revision of auth store is old/.test(this.message);
  }
  /** Whether the member did not answer at all. */
  get isSilence() {
    return this.status === 0;
  }
}

export const token = () => sessionStorage.getItem(TOKEN);

/** Sends a request. Returns the response after its status was checked. */
async function send(path, body, signal) {
  const headers = { "content-type": "application/json" };
  if (token()) headers.authorization = token();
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
  throw new ApiError((message || `HTTP status ${response.status}`).replace(/^etcdserver: /, ""), response.status);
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
/** Asks the console's own endpoints. */
export const data = async (name, body, signal) => whole(await send(`data/${name}`, body, signal));
/** Changes something through the JSON API. These paths exist only with `--console-writes`. */
export const change = async (path, body, signal) => whole(await send(`change/v3/${path}`, body, signal));
/** Begins a change whose response is a stream. */
export const changeStream = (path, body, signal) => send(`change/v3/${path}`, body, signal);

export async function logIn(name, password) {
  sessionStorage.removeItem(TOKEN);
  const answer = await call("auth/authenticate", { name, password });
  sessionStorage.setItem(TOKEN, answer.token);
}

export const logOut = () => sessionStorage.removeItem(TOKEN);

/** Opens a watch. `listeners` has `created`, `events`, `progress` and `ended`. Returns the socket. */
export function watch(request, listeners) {
  const url = new URL("/v3/watch", location.href);
  url.protocol = url.protocol.replace("http", "ws");
  const socket = token() ? new WebSocket(url, ["Bearer", token()]) : new WebSocket(url);
  let reason = null;
  socket.onopen = () => socket.send(JSON.stringify({ create_request: request }));
  socket.onmessage = ({ data: text }) => {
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
  socket.onclose = () => listeners.ended?.(reason);
  return {
    close: () => {
      listeners.ended = null;
      socket.close();
    },
    askProgress: () => socket.readyState === WebSocket.OPEN && socket.send('{"progress_request":{}}'),
  };
}
