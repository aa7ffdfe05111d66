// Converts bytes, numbers and commands to text.

const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Decodes Base64. New browsers have a fast function, which matters for snapshots. */
export const bytesOf = (base64 = "") => Uint8Array.fromBase64?.(base64) ?? Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0));
export const encode = (text) => new TextEncoder().encode(text);

export function base64Of(bytes) {
  let binary = "";
  for (let at = 0; at < bytes.length; at += 8192) binary += String.fromCharCode(...bytes.subarray(at, at + 8192));
  return btoa(binary);
}

/** Decodes UTF-8. Returns null for other bytes. */
export function utf8(bytes) {
  try {
    return strict.decode(bytes);
  } catch {
    return null;
  }
}

const hex = (byte) => byte.toString(16).padStart(2, "0");
// Control characters, and characters that change the direction or are invisible.
const INVISIBLE = "\\u0000-\\u001f\\u007f-\\u009f\\u200b-\\u200f\\u2028-\\u202e\\u2060-\\u206f\\ufeff";
const HIDDEN = new RegExp(`[${INVISIBLE}]`);
// A backslash that looks like the start of `\x00` is written as such a code itself.
const ESCAPED = new RegExp(`[${INVISIBLE}]|\\\\(?=x[0-9a-fA-F]{2})`, "g");
const codes = (bytes) => Array.from(bytes, (byte) => `\\x${hex(byte)}`).join("");

/** Shows a key on one line. Bytes without a visible character are written as `\x00`. */
export function keyText(bytes) {
  const text = utf8(bytes);
  if (text !== null) return text.replace(ESCAPED, (letter) => codes(encode(letter)));
  return Array.from(bytes, (byte) => byte > 31 && byte < 127 && byte !== 92 ? String.fromCharCode(byte) : codes([byte])).join("");
}

/** Reads a key that a user has typed, in the form of `keyText`. */
export function keyBytes(text) {
  const parts = text.split(/(\\x[0-9a-fA-F]{2})/).map((part, place) =>
    place % 2 ? [parseInt(part.slice(2), 16)] : Array.from(encode(part)));
  return Uint8Array.from(parts.flat());
}

/** Returns the end of the range of all keys with a prefix. */
export function prefixEnd(prefix) {
  let last = prefix.length - 1;
  while (last >= 0 && prefix[last] === 255) last -= 1;
  if (last < 0) return Uint8Array.of(0);
  const end = prefix.slice(0, last + 1);
  end[last] += 1;
  return end;
}

/** Returns the fields of a range request for all keys with a prefix. */
export const prefixRange = (prefix) => ({
  key: base64Of(prefix.length ? prefix : Uint8Array.of(0)),
  range_end: base64Of(prefixEnd(prefix)),
});

/** Shows bytes as hexadecimal digits and letters, `width` bytes on each line. */
export function hexDump(bytes, width) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += width) {
    const row = bytes.subarray(at, at + width);
    const digits = Array.from(row, hex).join(" ").padEnd(3 * width - 1);
    const letters = Array.from(row, (byte) => byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".").join("");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${digits}  ${letters}`);
  }
  return lines.join("\n");
}

export const number = (value) => Number(value).toLocaleString("en-US");
export const counted = (value, one, many = `${one}s`) => `${number(value)} ${Number(value) === 1 ? one : many}`;

export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let value = Number(bytes), unit = 0;
  while (value >= 1024 && unit < units.length - 1) [value, unit] = [value / 1024, unit + 1];
  return `${unit && value < 100 ? value.toFixed(1) : Math.round(value)} ${units[unit]}`;
}

export function duration(seconds) {
  const whole = Math.max(0, Math.round(seconds));
  if (whole < 100) return `${whole} s`;
  if (whole < 6000) return `${Math.floor(whole / 60)} min ${whole % 60} s`;
  if (whole < 172800) return `${Math.floor(whole / 3600)} h ${Math.floor(whole / 60) % 60} min`;
  return `${Math.floor(whole / 86400)} days ${Math.floor(whole / 3600) % 24} h`;
}

export const time = (date) => date.toLocaleTimeString("en-GB");

/** Longest argument that Linux accepts, less some room. */
const ARGUMENT_MAX = 120000;

/** Quotes an argument for a POSIX shell. Other bytes need `$'…'` of bash or zsh. Returns null if that is impossible. */
export function quote(bytes) {
  if (bytes.includes(0) || bytes.length > ARGUMENT_MAX) return null;
  const text = utf8(bytes);
  if (text !== null && /^[A-Za-z0-9_@%+=:,.\/-]+$/.test(text)) return text;
  if (text !== null && !HIDDEN.test(text.replaceAll("\n", ""))) return `'${text.replaceAll("'", "'\\''")}'`;
  const letter = (byte) => byte > 31 && byte < 127 && byte !== 39 && byte !== 92 ? String.fromCharCode(byte) : `\\x${hex(byte)}`;
  return `$'${Array.from(bytes, letter).join("")}'`;
}

/** Creates an `etcdctl` command. `flags` are safe words, `args` are bytes. */
export function etcdctl(user, words, args = [], input = "") {
  const quoted = args.map(quote);
  if (quoted.includes(null)) {
    return "# A shell cannot pass these bytes as an argument, because they contain the byte 0 or are too many.";
  }
  const global = [`--endpoints=${quote(encode(location.origin))}`];
  if (user) global.push(`--user=${quote(encode(user))}`);
  const end = args.some((arg) => arg[0] === 45 || !arg.length) ? ["--"] : [];
  return ["etcdctl", ...global, ...words, ...end, ...quoted].join(" ") + input;
}
