// Converts bytes and numbers to text.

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

const DIGITS = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));
export const hex = (byte) => DIGITS[byte];
/** Control characters, characters that change the direction or are invisible, and unusual blanks. Expressions need the flag `u`. */
export const INVISIBLE = "\\p{Cc}\\p{Cf}\\p{Default_Ignorable_Code_Point}\\u00a0\\u1680\\u2000-\\u200a\\u2028\\u2029\\u202f\\u205f\\u2800\\u3000";
// A backslash that looks like the start of `\x00` is written as such a code itself.
const ESCAPED = new RegExp(`[${INVISIBLE}]|\\\\(?=x[0-9a-fA-F]{2})`, "gu");
/** Characters that join the one before them. */
const COMBINING = /[\p{M}\u1160-\u11ff]/u;
const codes = (bytes) => Array.from(bytes, (byte) => `\\x${hex(byte)}`).join("");
const coded = (text) => codes(encode(text));

/** Shows bytes on one line. Those without a visible character are written as `\x00`. */
export function lineText(bytes) {
  const text = utf8(bytes);
  if (text !== null) return text.replace(ESCAPED, coded);
  return Array.from(bytes, (byte) => byte > 31 && byte < 127 && byte !== 92 ? String.fromCharCode(byte) : codes([byte])).join("");
}

/** Shows a key like `lineText`. Also writes as codes: blanks at the ends, repeated blanks, and second spellings of a letter. */
export function keyText(bytes) {
  const text = lineText(bytes).replace(/ {2,}|^ | $/g, coded);
  if (text === text.normalize()) return text;
  return Array.from(text, (letter) => COMBINING.test(letter) || letter !== letter.normalize() ? coded(letter) : letter).join("");
}

/** Reads a key that a user has typed, in the form of `keyText`. */
export function keyBytes(text) {
  const parts = text.split(/(\\x[0-9a-fA-F]{2})/).map((part, place) =>
    place % 2 ? [parseInt(part.slice(2), 16)] : Array.from(encode(part)));
  return Uint8Array.from(parts.flat());
}

/**
 * Returns the text for a field that edits a value, a function that reads the field, and a note for the user. A field turns
 * each line end into LF, so it never gets a CR.
 */
export function editable(text) {
  if (!text.includes("\r")) return { text, read: encode };
  if (!/\r(?!\n)|(?<!\r)\n/.test(text)) {
    return { text: text.replaceAll("\r", ""), read: (typed) => encode(typed.replaceAll("\n", "\r\n")), note: "Lines end with CR LF, also new ones." };
  }
  const escaped = text.replace(/\r|\\(?=x[0-9a-fA-F]{2})/g, coded);
  return { text: escaped, read: keyBytes, note: "The value has different line ends. \\x0d stands for CR, and \\x5c for a backslash." };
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
    let digits = "", letters = "";
    for (const byte of bytes.subarray(at, at + width)) {
      digits += `${hex(byte)} `;
      letters += byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".";
    }
    lines.push(`${at.toString(16).padStart(6, "0")}  ${digits.padEnd(3 * width)} ${letters}`);
  }
  return lines.join("\n");
}

const NUMBERS = new Intl.NumberFormat("en-US");
export const number = (value) => NUMBERS.format(value);
export const rate = (value) => number(value < 10 ? Number(value.toPrecision(2)) : Math.round(value));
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
  const [large, small] = whole < 6000 ? [`${Math.floor(whole / 60)} min`, `${whole % 60} s`]
    : whole < 172800 ? [`${Math.floor(whole / 3600)} h`, `${Math.floor(whole / 60) % 60} min`]
      : [`${Math.floor(whole / 86400)} days`, `${Math.floor(whole / 3600) % 24} h`];
  return small.startsWith("0") ? large : `${large} ${small}`;
}

export const time = (date) => date.toLocaleTimeString("en-GB");
/** Shows a local date and time as `2026-12-22 09:00:00`. */
export const moment = (date) => date.toLocaleString("sv-SE");

/** Converts the id of a lease from the decimal digits of the API to the hexadecimal ones of the tools, and back. */
export const leaseText = (id) => BigInt.asUintN(64, BigInt(id)).toString(16);
export const leaseId = (text) => BigInt.asIntN(64, BigInt(`0x${text}`)).toString();

/** Returns the address of a page for a key or a prefix. */
export const address = (page, key) => `#${page}/${encodeURIComponent(keyText(key))}`;
/** Returns the address of a key. A slash at its end is written as a code, because it would mean a prefix. */
export const link = (key) => address("keys", key).replace(/%2F$/, "%5Cx2f");

/** Begins a text with a capital letter. */
export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1);
