// Checks and conversions of the arguments that users pass.

import { UsageError } from "./errors.js";

/**
 * Rejects unknown options, because a misspelled condition or check would otherwise be skipped.
 * @template {object} T
 * @param {T} options
 * @param {(keyof T & string)[]} names
 */
export function only(options, names) {
  if (typeof options !== "object" || options === null) throw invalid("options", options, "an object");
  for (const name in options) {
    if (!names.includes(name)) throw new UsageError(`unknown option ${name}; expected one of ${names.join(", ")}`);
  }
  return options;
}

/**
 * Returns the signal of a method that has no other option.
 * @param {import("./index.js").Abortable} options
 */
export function signalOf(options) {
  return only(options, ["signal"]).signal;
}

/**
 * @param {string} name
 * @param {unknown} value
 */
export function text(name, value) {
  if (typeof value !== "string") throw invalid(name, value, "a string");
  return value;
}

/**
 * A string stays a string, which the library encodes as UTF-8.
 * @param {string} name
 * @param {unknown} value
 * @param {string} expected
 * @returns {string | Uint8Array}
 */
export function bytes(name, value, expected = "a string or a Uint8Array, such as JSON.stringify(value)") {
  if (typeof value === "string" || value instanceof Uint8Array) return value;
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  // Unlike `instanceof`, this recognizes a buffer from another realm, such as a frame.
  if (/^(Shared)?ArrayBuffer$/.test(kindOf(value))) return new Uint8Array(/** @type {ArrayBuffer} */ (value));
  // The value is not shown, because it is often confidential.
  throw new UsageError(`invalid ${name} of type ${typeof value}; expected ${expected}`);
}

/**
 * A version or sequence number.
 * @param {string} name
 * @param {unknown} value
 */
export function unsigned(name, value) {
  const number = Number.isSafeInteger(value) ? BigInt(Number(value)) : value;
  if (typeof number !== "bigint" || number !== BigInt.asUintN(64, number)) throw invalid(name, value, "a bigint from 0 to 2^64 - 1");
  return number;
}

/**
 * @param {string} name
 * @param {unknown} value
 */
export function milliseconds(name, value) {
  if (typeof value !== "number" || !(value >= 0 && value <= Number.MAX_SAFE_INTEGER)) throw invalid(name, value, "a number of milliseconds");
  return BigInt(Math.ceil(value));
}

/**
 * @param {string} name
 * @param {unknown} value
 */
export function json(name, value) {
  try {
    return text(name, JSON.stringify(value));
  } catch (error) {
    throw new UsageError(`${name} can't be written as JSON: ${error instanceof Error ? error.message : error}`);
  }
}

/**
 * @param {string} name
 * @param {unknown} value An object, or pairs of name and value.
 */
export function pairs(name, value) {
  if (typeof value !== "object" || value === null) throw invalid(name, value, "an object with string values");
  const entries = Symbol.iterator in value ? [.../** @type {Iterable<unknown[]>} */ (value)] : Object.entries(value);
  return entries.map(([key, item]) => ({ name: text(`name in ${name}`, key), value: text(`${name}.${key}`, item) }));
}

/**
 * Converts a value unless it is undefined.
 * @template T
 * @param {(name: string, value: unknown) => T} convert
 * @param {string} name
 * @param {unknown} value
 */
export function optional(convert, name, value) {
  return value === undefined ? undefined : convert(name, value);
}

/**
 * @param {string} name
 * @param {unknown} value
 * @param {string} expected
 */
export function invalid(name, value, expected) {
  return new UsageError(`invalid ${name} ${shown(value)}; expected ${expected}`);
}

/** @param {unknown} value */
function shown(value) {
  if (typeof value === "string") return JSON.stringify(value.length > 80 ? `${value.slice(0, 80)}…` : value);
  if (typeof value === "bigint") return `${value}n`;
  if (value instanceof Date) return value.toJSON() ?? "Invalid Date";
  return Object(value) === value ? `of type ${kindOf(value)}` : String(value);
}

/** @param {unknown} value */
function kindOf(value) {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}
