// Navigation, settings, and the line with the state of the cluster.

import { data, logOut, sleep, whenTokenEnds } from "./api.js";
import { backup } from "./backup.js";
import { ask } from "./change.js";
import { checks } from "./checks.js";
import { clients } from "./clients.js";
import { setTlsFile, tlsFiles } from "./commands.js";
import { button, h, input, labelled, patch, svg } from "./dom.js";
import { keys } from "./keys.js";
import { leases } from "./leases.js";
import { locks } from "./locks.js";
import { logInAgain, showLogin } from "./login.js";
import { overview } from "./overview.js";
import { space } from "./space.js";
import { assess, backupProblem, nameOf, silence } from "./status.js";
import { sentence } from "./text.js";
import { users } from "./users.js";
import { watching } from "./watching.js";

/**
 * Pages by their name in the URL: title, function and icon. The function fills an element, and works until its signal. It may return
 * `update` for the state of the cluster, and `move` for a new argument in the URL.
 */
const PAGES = {
  overview: ["Overview", overview, "M2 11h4l2-6 4 11 2-5h4"],
  keys: ["Keys", keys, "M3 13a4 4 0 1 0 8 0a4 4 0 1 0-8 0M10 10l7-7M14 6l2.5 2.5"],
  watch: ["Watch", watching, "M2 10c4-7 12-7 16 0c-4 7-12 7-16 0M8 10a2 2 0 1 0 4 0a2 2 0 1 0-4 0"],
  leases: ["Leases", leases, "M3 10a7 7 0 1 0 14 0a7 7 0 1 0-14 0M10 6v4l3 2"],
  locks: ["Locks", locks, "M4 9h12v8H4zM7 9V6a3 3 0 0 1 6 0v3"],
  space: ["Space", space, "M3 5h14M3 10h9M3 15h5"],
  clients: ["Clients", clients, "M4 17v-5M10 17V3M16 17V8"],
  backup: ["Backup and undo", backup, "M3 4v4h4M3.5 8a7 7 0 1 1 0 5"],
  users: ["Users and roles", users, "M7 6a3 3 0 1 0 6 0a3 3 0 1 0-6 0M4 17c0-7 12-7 12 0"],
  checks: ["Checks", checks, "M10 2l7 3c0 7-2 10-7 13c-5-3-7-6-7-13zM7 9.5l2 2.5l4-4.5"],
};
/** Interval between two requests for the state, and the longest wait for an answer, in milliseconds. */
const INTERVAL = 2000, TIMEOUT = 5000;

const at = (id) => document.getElementById(id);
const main = at("main");
let session = null;
let cluster = null;
let answered = Date.now();
/** The open page, and the means to end its requests. */
let page = null, closing = null;
let renewing = null;

const needsLogin = () => session.access_control && !session.user;

/** Name and argument of the page in the URL. */
function place() {
  const [name, ...rest] = location.hash.slice(1).split("/");
  let argument = "";
  try {
    argument = decodeURIComponent(rest.join("/"));
  } catch { /* Somebody has changed the URL; the page begins without an argument. */ }
  return Object.hasOwn(PAGES, name) ? [name, argument] : ["overview", ""];
}

function show() {
  const [name, argument] = place();
  if (page?.name === name && page.move) return page.move(argument);
  closing?.abort();
  [page, closing] = [null, new AbortController()];
  const { signal } = closing;
  document.querySelector("dialog:not(.cover)")?.close();
  document.body.classList.toggle("outside", needsLogin());
  const [title, open] = PAGES[name];
  document.title = `${needsLogin() ? "Log in" : title} – Stanchion`;
  if (needsLogin()) return showLogin(main, { session, signal, done: begin });
  for (const link of at("pages").children) link.ariaCurrent = link.hash === `#${name}` ? "page" : null;
  at("title").textContent = title;
  main.replaceChildren();
  page = { name, ...open(main, { argument, session, signal, fail, hasLeader: () => !cluster || cluster.leader !== null }) };
  if (cluster) page.update?.(cluster);
}

/** Shows an error in an element. */
function fail(error, element) {
  if (error.name !== "AbortError") patch(element, h("span", { class: "error", role: "alert" }, sentence(error.message)));
}

/** Asks who the user is, and opens the page. */
async function begin() {
  try {
    session = await data("session");
  } catch (error) {
    main.replaceChildren(h("p", { class: "error", role: "alert" }, error.message), button("Try again", begin));
    return;
  }
  if (!session.user) logOut();
  // The pages depend on the user.
  page = cluster = null;
  const leave = () => {
    logOut();
    location.reload();
  };
  at("tools").replaceChildren(h("div", { class: "tools" }, session.user && h("p", { class: "user" }, h("span", null, session.user), button("Log out", leave)),
    !needsLogin() && location.protocol === "https:" && button("TLS files", askForFiles), theme()));
  report({ level: "", text: "" });
  show();
  await look();
}

/** Returns the button that changes the theme: that of the system, light, dark. */
function theme() {
  const themes = ["system", "light", "dark"];
  const choose = (name) => {
    document.documentElement.dataset.theme = name;
    localStorage.setItem("stanchion-theme", name);
    element.textContent = `Theme: ${name}`;
  };
  const element = button("", () => choose(themes[(themes.indexOf(document.documentElement.dataset.theme) + 1) % 3]));
  const stored = localStorage.getItem("stanchion-theme");
  choose(themes.includes(stored) ? stored : "system");
  return element;
}

function askForFiles() {
  const labels = { cacert: "Certificate of the CA", cert: "Certificate of the client", key: "Key of the client" };
  const fields = Object.entries(tlsFiles(session)).map(([flag, file]) => input(flag, { value: file }));
  return ask({
    title: "TLS files in commands",
    text: "The console puts these paths into the commands that it shows. An empty field omits its flag. This browser remembers them.",
    content: fields.map((field) => labelled(labels[field.id], field)),
    label: "Save",
    act: () => fields.forEach((field) => setTlsFile(field.id, field.value)),
  });
}

function report({ level, text }, links = []) {
  at("health").dataset.level = level;
  patch(at("health"), h("span", null, text), links);
}

/** Asks for the state of the cluster. */
async function look() {
  if (!session || needsLogin()) return;
  try {
    const known = cluster?.auth_revision;
    cluster = await data("cluster", {}, null, TIMEOUT);
    answered = Date.now();
    patch(at("member"), `Member ${nameOf(cluster.members.find((member) => member.is_own) ?? { id: cluster.member_id })}`);
    const state = assess(cluster);
    const links = state.level === "good" ? [] : [h("a", { href: "#checks" }, "Findings and remedies")];
    report(state, backupProblem(cluster) ? [...links, h("a", { href: "#backup" }, "State of the archive")] : links);
    if (known !== undefined && known !== cluster.auth_revision) {
      // The roles of the user may have changed. An ended token is renewed with the next request.
      const fresh = await data("session", {}, null, TIMEOUT);
      if (fresh.user || !fresh.access_control) Object.assign(session, fresh);
    }
  } catch {
    const others = (cluster?.members ?? []).filter((member) => !member.is_own && member.client_urls.length);
    return report(silence(answered), others.map((member) => h("a", { href: `${member.client_urls[0]}/console/` }, nameOf(member))));
  }
  page?.update?.(cluster);
}

at("pages").append(...Object.entries(PAGES).map(([name, [title, , icon]]) =>
  h("a", { href: `#${name}` }, svg("svg", { viewBox: "0 0 20 20", "aria-hidden": "true" }, svg("path", { d: icon })), title)));
at("skip").addEventListener("click", (event) => {
  event.preventDefault();
  main.focus();
});
addEventListener("hashchange", () => session && show());
addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || !page || event.target.closest("input, textarea, select, dialog")) return;
  event.preventDefault();
  if (page.name !== "keys") {
    history.pushState(null, "", "#keys");
    show();
  }
  at("search").select();
});
// A hidden tab makes no requests, so its values are old when it returns.
document.addEventListener("visibilitychange", () => document.hidden || look());
whenTokenEnds(() => renewing ??= logInAgain(session).finally(() => { renewing = null; }));
await begin();
for (;;) {
  await sleep(INTERVAL);
  if (!document.hidden) await look().catch(reportError);
}
