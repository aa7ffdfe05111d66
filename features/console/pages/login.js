// The login. It needs a majority of the members, so it shows which ones are missing while there is no leader.

import { data, logIn, logOut, repeat } from "./api.js";
import { button, h, input, labelled, patch } from "./dom.js";
import { assess } from "./status.js";
import { topology } from "./topology.js";

/** Interval between two requests for the state, in milliseconds. */
const INTERVAL = 2000;
const NO_QUORUM = "Logging in needs a majority of the members. It works again when they have elected a leader.";

/** Shows a cluster without a leader, with the steps that bring one back. */
function outage(members) {
  const cluster = { members, leader: null };
  return h("section", { class: "card outage" }, h("h2", null, "No quorum"), h("p", null, assess(cluster).text), topology(cluster),
    h("ol", null,
      h("li", null, "Start the members that are not connected. If one does not start, the end of its log names the reason."),
      h("li", null, "If they run, check the network and the certificates on the peer port. This member may be the one that is cut off: try the consoles of the others."),
      h("li", null, "If a majority is lost permanently, restore the cluster from its backup.")),
    h("p", { class: "weak" }, NO_QUORUM));
}

/** Creates the form, and the place for an outage. `done` is called after the login. `user` is the only one who may log in. */
function form(title, text, { session, signal, user, done, extra }) {
  const message = h("p", { class: "error", role: "alert" });
  const name = input("name", { autocomplete: "username", required: true, value: user, readonly: Boolean(user) });
  const password = input("password", { type: "password", autocomplete: "current-password" });
  const state = h("div");
  let members = null;
  const look = async () => {
    // A member that does not answer is reported by the login itself.
    const answer = await data("session", {}, signal).catch(() => null);
    members = answer?.members_without_leader;
    patch(state, members && outage(members));
    if (answer && !answer.access_control) done();
    else if (!members && message.textContent === NO_QUORUM) message.textContent = "";
  };
  const submit = async (event) => {
    event.preventDefault();
    message.textContent = members ? NO_QUORUM : "";
    if (members) return;
    try {
      await logIn(name.value, password.value);
      done();
    } catch (error) {
      await look();
      message.textContent = members ? NO_QUORUM : error.message;
      password.select();
    }
  };
  repeat(signal, INTERVAL, look);
  return [h("form", { class: "card login", onsubmit: submit }, title, h("p", { class: "weak" }, text),
    session.certificate && h("p", { class: "error" },
      `Your browser has sent the certificate of ${session.certificate}. The JSON API refuses certificates with a common name ` +
      "while access control is enabled, as etcd does. Use a certificate without one."),
    labelled("User", name), labelled("Password", password), h("p", { class: "actions" }, h("button", { type: "submit", class: "primary" }, "Log in"), extra), message), state];
}

/** Shows the login as the page. */
export function showLogin(main, context) {
  main.replaceChildren(h("div", { class: "entrance" }, form(h("h1", null, "Log in"), "Access control is enabled. Use a user of the cluster.", context)));
  main.querySelector("input").focus();
}

/** Covers the page until its user has logged in again. The page keeps what the user has opened and typed. */
export function logInAgain(session) {
  logOut();
  // Access control has been enabled since the page was opened.
  if (!session.user) location.reload();
  const closing = new AbortController();
  return new Promise((resolve) => {
    const done = () => {
      closing.abort();
      dialog.close();
      dialog.remove();
      resolve();
    };
    const context = { session, signal: closing.signal, user: session.user, done, extra: button("Log out", () => location.reload()) };
    const dialog = h("dialog", { class: "cover", "aria-labelledby": "again", onclose: () => closing.signal.aborted || dialog.showModal() },
      h("div", { class: "entrance" }, form(h("h2", { id: "again" }, "Your session has ended"), "Log in again to continue where you were.", context)));
    document.body.append(dialog);
    dialog.showModal();
    dialog.querySelector("[type=password]").focus();
  });
}
