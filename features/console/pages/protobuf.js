// Shows Kubernetes objects in protobuf. Fields of unknown types have numbers instead of names.
//
// `kubernetes.js` has a text for each group and version, with a line for each type: its name and its fields. A field has its number, its name,
// which is empty if its own fields belong to the object, and its type:
// `*` list, `%` map, `~` absent if empty, `!` bytes, `?` boolean, `.` floating point, `@TYPE` message, otherwise text or whole number.

import { Literal, parse } from "./json.js";
import { base64Of, lineText, utf8 } from "./text.js";

const MAGIC = [107, 56, 115, 0];
/** Deepest nesting that is decoded. */
const DEPTH_MAX = 24;

/** Returns the fields of a message as pairs of number and value, or null if the bytes are no message. */
export function fields(bytes) {
  const found = [];
  let at = 0;
  const varint = () => {
    let value = 0n;
    for (let shift = 0n; shift < 70n; shift += 7n) {
      const byte = bytes[at++];
      if (byte === undefined) return null;
      value |= BigInt(byte & 127) << shift;
      if (byte < 128) return BigInt.asUintN(64, value);
    }
    return null;
  };
  while (at < bytes.length) {
    const tag = varint();
    if (tag === null || tag >> 3n === 0n || tag >> 3n > 536870911n) return null;
    const fixed = { 1: 8, 5: 4 }[Number(tag & 7n)];
    let value;
    if ((tag & 7n) === 0n) value = varint();
    else if (fixed) value = bytes.subarray(at, at += fixed);
    else if ((tag & 7n) === 2n) {
      const length = varint();
      if (length === null || length > BigInt(bytes.length - at)) return null;
      value = bytes.subarray(at, at += Number(length));
    }
    if (value === undefined || value === null || at > bytes.length) return null;
    found.push([Number(tag >> 3n), value]);
  }
  return found;
}

/** Shows a whole number. JavaScript would round the largest ones. */
function whole(value) {
  const signed = BigInt.asIntN(64, value);
  return Number.isSafeInteger(Number(signed)) ? Number(signed) : new Literal(signed.toString());
}
const isText = (text) => text !== null && !/[\u0000-\u0008\u000b-\u001f\u007f]/.test(text);

/** Guesses the type of a value: text, a message, or bytes. */
function guess(value, depth) {
  if (typeof value === "bigint") return whole(value);
  const text = utf8(value);
  if (isText(text)) return text;
  const inner = depth < DEPTH_MAX && fields(value);
  return inner ? generic(inner, depth + 1) : lineText(value);
}

/** Adds a value under a name. Repeated fields become a list. */
function add(object, name, value) {
  if (!Object.hasOwn(object, name)) object[name] = value;
  else if (Array.isArray(object[name])) object[name].push(value);
  else object[name] = [object[name], value];
}

function generic(found, depth) {
  const object = Object.create(null);
  for (const [number, value] of found) add(object, `field ${number}`, guess(value, depth));
  return object;
}

const string = (value) => value instanceof Uint8Array ? utf8(value) ?? lineText(value) : String(value);
const first = (found, number) => found?.find(([field]) => field === number)?.[1];

/** Types by their full name, such as `core/v1.Pod`: a map from field numbers to descriptions. */
const types = new Map();

/** Loads the names of fields if a value is a Kubernetes object. */
export async function prepare(bytes) {
  if (types.size || !isObject(bytes)) return;
  const { default: groups } = await import("./kubernetes.js");
  for (const [group, lines] of Object.entries(groups)) {
    for (const line of lines.trim().split("\n")) {
      const [name, ...described] = line.split(" ");
      types.set(`${group}.${name}`, new Map(described.map((text) => {
        const [, number, field, kind, flags, type] = /^(\d+)([^*%~!?.@]*)([*%]?)([~!?.]*)(?:@(.+))?$/.exec(text);
        return [Number(number), { field, kind, flags, type: type && (type.includes(".") ? type : `${group}.${type}`) }];
      })));
    }
  }
}

const isObject = (bytes) => MAGIC.every((byte, place) => bytes[place] === byte);

/** Returns a field that is a number. A value may contain anything. */
const integer = (found, number) => {
  const value = first(found, number);
  return typeof value === "bigint" ? value : 0n;
};

/** Messages that JSON shows as one value. */
const SPECIAL = {
  Time: (found) => moment(integer(found, 1)),
  MicroTime: (found) => moment(integer(found, 1), integer(found, 2)),
  Duration: (found) => `${Number(BigInt.asIntN(64, integer(found, 1))) / 1e9}s`,
  Quantity: (found) => string(first(found, 1) ?? ""),
  IntOrString: (found) => integer(found, 1) === 1n ? string(first(found, 3) ?? "") : whole(integer(found, 2)),
  FieldsV1: raw, RawExtension: raw, JSON: raw,
};

/** Shows JSON inside of an object. */
function raw(found) {
  const text = string(first(found, 1) ?? "");
  return parse(text) ?? text;
}

/** Converts one value of a field. */
function convert(value, { flags, type }, depth) {
  if (typeof value === "bigint") return flags.includes("?") ? value === 1n : whole(value);
  if (flags.includes(".") && value.length === 8) return new DataView(value.buffer, value.byteOffset, value.length).getFloat64(0, true);
  if (flags.includes("!")) return base64Of(value);
  if (!type) return string(value);
  const found = fields(value);
  const special = SPECIAL[type.split(".").at(-1)];
  if (!found) return lineText(value);
  return special && !types.has(type) ? special(found) : named(found, type, depth + 1);
}

const isEmpty = (value) => value === null || value === "" || value === 0 || value === false || (typeof value === "object" && !Object.keys(value).length);

/** Shows a message with the names of its type. */
function named(found, type, depth) {
  const described = types.get(type);
  if (!described || depth > DEPTH_MAX) return generic(found, depth);
  const object = Object.create(null);
  for (const [number, bytes] of found) {
    const field = described.get(number);
    if (!field) {
      add(object, `field ${number}`, guess(bytes, depth));
      continue;
    }
    if (field.kind === "%" && bytes instanceof Uint8Array) {
      const entry = fields(bytes) ?? [];
      (object[field.field] ??= Object.create(null))[string(first(entry, 1) ?? "")] = convert(first(entry, 2) ?? new Uint8Array(), field, depth);
      continue;
    }
    const value = convert(bytes, field, depth);
    if (field.kind === "*") (object[field.field] ??= []).push(value);
    else if (!field.field && typeof value === "object") Object.assign(object, value);
    else if (value !== "" && !(field.flags.includes("~") && isEmpty(value))) object[field.field] = value;
  }
  return object;
}

/** Returns a moment in the form of Kubernetes. Nanoseconds are given for times that have them. */
function moment(seconds, nanoseconds) {
  const date = new Date(Number(BigInt.asIntN(64, seconds)) * 1000);
  if (Number.isNaN(date.getTime())) return String(seconds);
  const fraction = nanoseconds === undefined ? "" : `.${String(nanoseconds / 1000n).padStart(6, "0")}`;
  return date.toISOString().replace(".000", fraction);
}

/** Returns a Kubernetes object, or null if the value is none. `prepare` must have loaded the names. */
export function kubernetes(bytes) {
  if (!isObject(bytes)) return null;
  const envelope = fields(bytes.subarray(MAGIC.length));
  const type = first(envelope, 1), content = first(envelope, 2);
  if (!(type instanceof Uint8Array)) return null;
  const apiVersion = string(first(fields(type), 1) ?? ""), kind = string(first(fields(type), 2) ?? "");
  const found = content instanceof Uint8Array ? fields(content) ?? [] : [];
  const [version, group = "core"] = apiVersion.split("/").reverse();
  const name = `${group.split(".")[0]}/${version}.${kind}`;
  const object = Object.assign(Object.create(null), { apiVersion, kind });
  if (types.has(name)) return Object.assign(object, named(found, name, 0));
  const metadata = first(found, 1);
  if (metadata instanceof Uint8Array) object.metadata = named(fields(metadata) ?? [], "meta/v1.ObjectMeta", 0);
  return Object.assign(object, generic(found.filter(([number]) => number !== 1), 0));
}
