// Users, roles and their permissions.

import { mayAdminister } from "./access.js";
import { change, data } from "./api.js";
import { ask } from "./change.js";
import { ctl } from "./commands.js";
import { badge, button, card, h, input, labelled, weak } from "./dom.js";
import { ordered } from "./label.js";
import { table } from "./table.js";
import { base64Of, bytesOf, encode, keyBytes, keyText, prefixRange } from "./text.js";

const ROOT = "root";

/** Describes the range of a permission: as `text`, and as the `flags` and `args` of a command. */
function scope({ key, range_end: end }) {
  const first = bytesOf(key);
  if (!end) return { text: keyText(first), flags: [], args: [first] };
  if (end === "AA==" && ["", "AA=="].includes(key)) return { text: "all keys", flags: ["--prefix"], args: [encode("")] };
  if (end === prefixRange(first).range_end) return { text: `${keyText(first)}*`, flags: ["--prefix"], args: [first] };
  if (end === "AA==") return { text: `from ${keyText(first)}`, flags: ["--from-key"], args: [first] };
  return { text: `from ${keyText(first)} before ${keyText(bytesOf(end))}`, flags: [], args: [first, bytesOf(end)] };
}

const access = ({ read, write }) => read && write ? "read and write" : read ? "read" : write ? "write" : "nothing";
const choice = (id, options) => h("select", { id }, options.map(([value, text = value]) => h("option", { value }, text)));
const secret = () => input("new-password", { type: "password", autocomplete: "new-password" });

/** Returns the dialogs of the page. `describe` returns the words and arguments of a command, and the request that has its effect. */
function dialogs(session) {
  const confirm = (title, path, describe, more) => ask({
    title,
    command: () => !describe().lacksCommand && ctl(session, describe().words, describe().args.map((arg) => typeof arg === "string" ? encode(arg) : arg)),
    act: () => change(`auth/${path}`, describe().request),
    ...more,
  });
  const removal = (label, text) => ({ label, text, dangerous: true });
  const own = (user) => user === session.user ? "This is your own user. " : "";
  return {
    addUser() {
      const name = input("new-user"), password = secret();
      return confirm("New user", "user/add", () => ({
        words: ["user", "add", ...password.value ? [] : ["--no-password"]],
        args: [name.value],
        request: { name: name.value, password: password.value, options: { no_password: !password.value } },
        // The command would take the text after a colon as the password.
        lacksCommand: password.value && name.value.includes(":"),
      }), { label: "Add", content: [labelled("Name", name), labelled("Password; empty for a user with a certificate", password)] });
    },
    setPassword(name) {
      const password = secret();
      const describe = () => ({ words: ["user", "passwd"], args: [name], request: { name, password: password.value } });
      return confirm(`New password for ${name}`, "user/changepw", describe, {
        label: "Change",
        text: `${own(name)}The user has to log in again.`,
        content: labelled("New password", password),
        act: () => password.value ? change("auth/user/changepw", describe().request) : Promise.reject(new Error("The password must not be empty.")),
      });
    },
    deleteUser: (name) => confirm(`Delete the user ${name}?`, "user/delete", () => ({ words: ["user", "delete"], args: [name], request: { name } }),
      removal("Delete", `${own(name)}Its clients lose their access at once.`)),
    grantRole(user, roles) {
      const role = choice("role", roles.map((name) => [name]));
      return confirm(`Grant a role to ${user}`, "user/grant", () => ({ words: ["user", "grant-role"], args: [user, role.value], request: { user, role: role.value } }),
        { label: "Grant", content: labelled("Role", role) });
    },
    revokeRole: (name, role) => confirm(`Revoke the role ${role} from ${name}?`, "user/revoke",
      () => ({ words: ["user", "revoke-role"], args: [name, role], request: { name, role } }), removal("Revoke", own(name))),
    addRole() {
      const name = input("new-role");
      return confirm("New role", "role/add", () => ({ words: ["role", "add"], args: [name.value], request: { name: name.value } }), { label: "Add", content: labelled("Name", name) });
    },
    deleteRole: (role) => confirm(`Delete the role ${role}?`, "role/delete", () => ({ words: ["role", "delete"], args: [role], request: { role } }),
      removal("Delete", "Its users lose its permissions at once.")),
    grantPermission(name) {
      const key = input("permitted"), extent = choice("extent", [["prefix", "All keys that begin with it"], ["key", "Only this key"]]);
      const kind = choice("kind", [["read", "Read"], ["write", "Write"], ["readwrite", "Read and write"]]);
      return confirm(`Grant a permission to ${name}`, "role/grant", () => {
        const range = extent.value === "prefix" ? prefixRange(keyBytes(key.value)) : { key: base64Of(keyBytes(key.value)) };
        const { flags, args } = scope(range);
        return { words: ["role", "grant-permission", ...flags], args: [name, kind.value, ...args], request: { name, perm: { permType: kind.value.toUpperCase(), ...range } } };
      }, { label: "Grant", content: [labelled("Key", key), labelled("Extent", extent), labelled("Access", kind)] });
    },
    revokePermission(role, { key, range_end }) {
      const { text, flags, args } = scope({ key, range_end });
      return confirm(`Revoke the permission of ${role} for ${text}?`, "role/revoke",
        () => ({ words: ["role", "revoke-permission", ...flags], args: [role, ...args], request: { role, key, range_end } }), removal("Revoke"));
    },
  };
}

export function users(main, { session, signal, fail }) {
  const state = h("p", { class: "weak" });
  const mayChange = mayAdminister(session), open = dialogs(session);
  let all = { users: [], roles: [] }, revision = null;

  const action = (label, dialog, attributes) => mayChange && button(label, async () => await dialog() && load(), { class: "small", ...attributes });
  const chip = (content, label, dialog) => h("li", { class: "chip", "data-id": label }, content, dialog && action("×", dialog, { class: null, "aria-label": label }));
  const chips = (items, none) => items.length ? h("ul", { class: "chips" }, items) : weak(none);
  /** The cluster refuses to take the user root or its role away while access control is enabled. */
  const isFixed = (...names) => session.access_control && names.every((name) => name === ROOT);
  const lacking = (user) => [...new Set([...all.roles.map(({ name }) => name), ROOT])].filter((name) => !user.roles.includes(name));
  const holders = (role) => all.users.filter((user) => user.roles.includes(role.name)).map(({ name }) => name).join(", ");

  const userList = table({
    caption: "Users",
    id: ({ name }) => name,
    empty: "The cluster has no users.",
    columns: [
      { head: "User", value: ({ name }) => name, cell: ({ name }) => [name, " ", name === session.user && badge("you")] },
      { head: "Roles", value: ({ roles }) => roles.join(" "), cell: ({ name, roles }) =>
        chips(roles.map((role) => chip(role, `Revoke the role ${role}`, !isFixed(name, role) && (() => open.revokeRole(name, role)))), "none") },
      { head: "Logs in with", value: (user) => user.has_password ? "password" : "certificate" },
      ...mayChange ? [{ head: "Changes", cell: (user) => [lacking(user).length > 0 && action("Grant a role", () => open.grantRole(user.name, lacking(user))),
        user.has_password && action("Password", () => open.setPassword(user.name)), !isFixed(user.name) && action("Delete", () => open.deleteUser(user.name), { class: "small danger" })] }] : [],
    ],
  });
  const roleList = table({
    caption: "Roles",
    id: ({ name }) => name,
    empty: "There are no roles.",
    columns: [
      { head: "Role", value: ({ name }) => name },
      { head: "Permissions", value: ({ permissions }) => permissions.map((one) => `${scope(one).text} ${access(one)}`).join(" "), cell: ({ name, permissions }) =>
        name === ROOT ? weak("everything") : chips(permissions.map((one) =>
          chip([h("code", null, ordered(scope(one).text)), weak(access(one))], `Revoke the permission for ${scope(one).text}`, () => open.revokePermission(name, one))), "none") },
      { head: "Users", value: holders },
      ...mayChange ? [{ head: "Changes", cell: ({ name }) => [name !== ROOT && action("Grant a permission", () => open.grantPermission(name)),
        !isFixed(name) && action("Delete", () => open.deleteRole(name), { class: "small danger" })] }] : [],
    ],
  });
  main.append(state, card("Users", h("div", { class: "actions" }, userList.filter, action("New user", open.addUser, { class: null })), userList.element),
    card("Roles", h("div", { class: "actions" }, roleList.filter, action("New role", open.addRole, { class: null })), roleList.element));

  async function load() {
    try {
      all = await data("users", {}, signal);
      state.textContent = !session.access_control ? "Access control is disabled: each client may do everything, and these permissions have no effect."
        : session.is_root ? "" : "This page shows your own user and roles. The others need the role root.";
      userList.show(all.users);
      roleList.show(all.roles);
    } catch (error) {
      revision = null;
      fail(error, state);
    }
  }

  function update(cluster) {
    if (cluster.auth_revision === revision) return;
    revision = cluster.auth_revision;
    load();
  }
  return { update };
}
