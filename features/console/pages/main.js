// Navigation, login, theme, and the line with the state of the cluster.

import { data, logIn, logOut, token } from "./api.js";
import { button, failure, h } from "./dom.js";
import { assess, silence } from "./status.js";
import { overview } from "./overview.js";
import { keys } from "./keys.js";
import { watching } from "./watching.js";
import { leases } from "./leases.js";
import { locks } from "./locks.js";
import { space } from "./space.js";
import { checks } from "./checks.js";

/** Pages by their name in the URL. Each is a function that fills an element and returns its `update` and `close`. */
const PAGES = {
  overview: ["Overview", overview],
  keys: ["Keys", keys],
  watch: ["Watch", watching],
  leases: ["Leases", leases],
  locks: ["Locks", locks],
  space: ["Space", space],
  checks: ["Checks", checks],
};
/** Interval between two requests for the state, in milliseconds. */
const INTERVAL = 2000;

const at = (id) => document.getElementById(id);
const main = at("main");
let session = null;
let cluster = null;
let answered = Date.now();
/** Whether the user was logged in until the token became invalid. */
let expired = false;
let page = null;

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
  page?.close?.();
  page = null;
  document.querySelector("dialog")?.close();
  if (session.access_control && !session.user) return showLogin();
  const [title, open] = PAGES[name];
  document.title = `${title} – Stanchion`;
  for (const link of at("pages").children) {
    if (link.hash === `#${name}`) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  main.replaceChildren(h("h1", { class: name === "overview" ? "hidden" : null }, title));
  page = { name, ...open(main, { argument, session, fail, hasLeader: () => !cluster || cluster.leader !== null }) };
  if (cluster) page.update?.(cluster);
}

/** Shows an error in an element, or the login if the token is not valid any more. */
function fail(error, element) {
  if (error.name === "AbortError") return;
  if (error.needsLogin) begin();
  else element.replaceChildren(failure(error));
}

function showLogin() {
  document.title = "Log in – Stanchion";
  const message = h("p", { class: "error", role: "alert" });
  const name = h("input", { id: "name", autocomplete: "username", required: true });
  const password = h("input", { id: "password", type: "password", autocomplete: "current-password" });
  const form = h("form", {
    class: "login",
    onsubmit: async (event) => {
      event.preventDefault();
      message.textContent = "";
      try {
        await logIn(name.value, password.value);
        await begin();
      } catch (error) {
        message.textContent = error.message;
        password.select();
      }
    },
  },
    h("h1", null, "Log in"),
    h("p", null, expired ? "Your session has ended." : "Access control is enabled. Use a user of the cluster."),
    session.certificate && h("p", { class: "error" },
      `Your browser has sent the certificate of ${session.certificate}. The JSON API refuses certificates with a common name ` +
      "while access control is enabled, as etcd does. Use a certificate without one."),
    h("label", { for: "name" }, "User"), name,
    h("label", { for: "password" }, "Password"), password,
    h("button", { type: "submit", class: "primary" }, "Log in"), message);
  main.replaceChildren(form);
  name.focus();
}

/** Asks who the user is, and opens the page. */
async function begin() {
  try {
    session = await data("session");
  } catch (error) {
    main.replaceChildren(failure(error), button("Try again", begin));
    return;
  }
  expired = !session.user && token() !== null;
  if (expired) logOut();
  // The pages depend on the user.
  page?.close?.();
  page = null;
  const tools = [theme()];
  if (session.user) {
    tools.unshift(h("span", { class: "user" }, session.user), button("Log out", () => {
      logOut();
      return begin();
    }, { class: "small" }));
  }
  at("tools").replaceChildren(...tools);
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
  const element = button("", () => choose(themes[(themes.indexOf(document.documentElement.dataset.theme) + 1) % 3]), { class: "small" });
  const stored = localStorage.getItem("stanchion-theme");
  choose(themes.includes(stored) ? stored : "system");
  return element;
}

function report({ level, text }, links = []) {
  const line = at("health");
  line.dataset.level = level;
  // An equal text would be read aloud again.
  if (line.firstChild?.textContent !== text) line.replaceChildren(h("span", null, text), ...links);
}

/** Asks for the state of the cluster. */
async function look() {
  if (session.access_control && !session.user) return report({ level: "", text: "Log in to see the state of the cluster." });
  try {
    cluster = await data("cluster", {}, AbortSignal.timeout(5000));
    answered = Date.now();
    const own = cluster.members.find((member) => member.is_own);
    at("member").textContent = own?.name || "Stanchion";
    const state = assess(cluster);
    report(state, state.level === "good" ? [] : [h("a", { href: "#checks" }, "Findings and remedies")]);
    page?.update?.(cluster);
  } catch (error) {
    if (error.needsLogin) {
      await begin();
      return;
    }
    const others = (cluster?.members ?? []).filter((member) => !member.is_own && member.client_urls.length);
    report(silence(answered), others.map((member) => h("a", { href: `${member.client_urls[0]}/console/` }, member.name || member.id)));
  }
}

async function keepLooking() {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, INTERVAL));
    if (session && !document.hidden) await look();
  }
}

at("pages").append(...Object.entries(PAGES).map(([name, [title]]) => h("a", { href: `#${name}` }, title)));
at("skip").addEventListener("click", (event) => {
  event.preventDefault();
  main.focus();
});
addEventListener("hashchange", () => session && show());
await begin();
keepLooking();
