// Commands for a terminal that have the effect of the console's buttons.

import { INVISIBLE, encode, hex, utf8 } from "./text.js";

/** Longest argument that Linux accepts, less some room. */
const ARGUMENT_MAX = 120000;
const HIDDEN = new RegExp(`[${INVISIBLE}]`, "u");
const FILES = "stanchion-tls-files";

/** Quotes an argument for a POSIX shell. Other bytes need `$'…'` of bash or zsh. Returns null if that is impossible. */
function quote(bytes) {
  if (bytes.includes(0) || bytes.length > ARGUMENT_MAX) return null;
  const text = utf8(bytes);
  // zsh replaces a word that begins with `=`.
  if (text !== null && /^(?!=)[A-Za-z0-9_@%+=:,./-]+$/.test(text)) return text;
  if (text !== null && !HIDDEN.test(text.replaceAll("\n", ""))) return `'${text.replaceAll("'", "'\\''")}'`;
  const letter = (byte) => byte > 31 && byte < 127 && byte !== 39 && byte !== 92 ? String.fromCharCode(byte) : `\\x${hex(byte)}`;
  return `$'${Array.from(bytes, letter).join("")}'`;
}

/** Returns the files that commands need for TLS, by their flags. The browser remembers where the user keeps them. */
export function tlsFiles(session) {
  if (location.protocol !== "https:") return {};
  const usual = { cacert: "ca.crt", ...(session.needs_certificate ? { cert: "client.crt", key: "client.key" } : {}) };
  return Object.fromEntries(Object.entries(usual).map(([flag, file]) => [flag, localStorage.getItem(`${FILES}-${flag}`) ?? file]));
}

export const setTlsFile = (flag, file) => localStorage.setItem(`${FILES}-${flag}`, file);

/** Returns the flags with which a tool reaches this member as this user. `own` has the values that differ on the member's machine. */
export function connection(session, own) {
  const flags = Object.entries({ endpoints: location.origin, ...tlsFiles(session), ...own, user: session.user });
  return flags.filter(([, value]) => value).map(([flag, value]) => `--${flag}=${quote(encode(value))}`).join(" ");
}

/** Creates a command. `words` are safe for a shell, `args` are bytes. */
export function shell(words, args = []) {
  const quoted = args.map(quote);
  if (quoted.includes(null)) return "# A shell cannot pass these bytes as an argument, because they contain the byte 0 or are too many.";
  const end = args.some((arg) => arg[0] === 45) ? ["--"] : [];
  return [...words, ...end, ...quoted].join(" ");
}

/** Creates a command of `stanchion ctl`. etcd's own client refuses the flags of the connection if the shell has their variables. */
export const ctl = (session, words, args, own) => shell(["stanchion ctl", connection(session, own), ...words], args);
/** Creates a flag with a value that a shell must not interpret. */
export const flag = (name, value) => `--${name}=${quote(encode(value))}`;
