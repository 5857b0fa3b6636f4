// Checks and conversions of the arguments that users pass.

import { inspect } from "node:util";
import { isAnyArrayBuffer } from "node:util/types";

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
 * @param {string} name
 * @param {unknown} value
 * @param {string} expected
 * @returns {Buffer}
 */
export function bytes(name, value, expected = "a string or a Uint8Array, such as JSON.stringify(value)") {
  if (Buffer.isBuffer(value)) return value;
  if (typeof value === "string") return Buffer.from(value);
  if (ArrayBuffer.isView(value)) return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  if (isAnyArrayBuffer(value)) return Buffer.from(value);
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
  const shown = inspect(value, { depth: 0, maxStringLength: 80, maxArrayLength: 4, breakLength: Infinity });
  return new UsageError(`invalid ${name} ${shown}; expected ${expected}`);
}
