// Offline verification, by the WebAssembly build of the Rust verifier. The native build has the same input and result.

import { bytes, only, optional, pairs, text } from "./arguments.js";
import { UsageError, VerificationError } from "./errors.js";

/**
 * @typedef {object} Exports
 * @property {WebAssembly.Memory} memory
 * @property {(length: number) => number} input
 * @property {(options: number) => number} check
 * @property {() => number} output
 */

/**
 * Checks the arguments of `verify`, and encodes them for {@link verdictOf}.
 * @param {unknown} proof
 * @param {import("./index.js").VerifyOptions} options
 * @param {(name: string, value: unknown) => string | Uint8Array} contentOf Reads the proof or the key list.
 */
export function inputOf(proof, options, contentOf) {
  if (options?.node === undefined) throw new UsageError("verify needs the DID that you trust; pass { node }, as the node's operator gives it");
  only(options, ["node", "peer", "keyList", "asked", "method", "data", "fields", "id", "by"]);
  const data = encoded(optional(bytes, "data", options.data));
  const keyList = encoded(optional(contentOf, "keyList", options.keyList));
  const expected = {
    ...Object.fromEntries(TEXTS.map((name) => [name, optional(text, name, options[name])])),
    fields: optional(pairs, "fields", options.fields),
    data: data?.length,
    keyList: keyList?.length,
  };
  const parts = [JSON.stringify(expected), data, keyList, contentOf("proof", proof)].map(encoded).filter((part) => part !== undefined);
  const size = parts.reduce((sum, part) => sum + part.length, 0);
  checkSize(size);
  return { parts, size, asked: options.asked };
}

/** @param {number} size The bytes of the proof and the options. */
export function checkSize(size) {
  if (size > INPUT_MAX) throw new UsageError(`the proof has ${size} bytes, and verify takes at most ${INPUT_MAX}; use cmtp verify`);
}

/**
 * @param {ReturnType<typeof inputOf>} input
 * @param {WebAssembly.Instance} instance A new one, so that no file affects the next and its memory is freed.
 * @param {(view: Uint8Array) => import("./bytes.js").Bytes} copy
 * @returns {import("./index.js").Verified}
 */
export function verdictOf({ parts, size, asked }, instance, copy) {
  const exports = /** @type {Exports} */ (instance.exports);
  // WebAssembly returns signed numbers. A call can grow the memory, which replaces its buffer.
  let offset = exports.input(size) >>> 0;
  for (const part of parts) {
    new Uint8Array(exports.memory.buffer, offset).set(part);
    offset += part.length;
  }
  const length = exports.check(parts[0].length) >>> 0;
  const output = new Uint8Array(exports.memory.buffer, exports.output() >>> 0);
  const bodies = output.subarray(length);
  return verifiedOf(new TextDecoder().decode(output.subarray(0, length)), asked, ([request, body]) => [
    request === undefined ? undefined : copy(bodies.subarray(0, request)),
    body === undefined ? undefined : copy(bodies.subarray(request, (request ?? 0) + body)),
  ]);
}

/**
 * @param {string} json The verifier's result.
 * @param {string | undefined} asked
 * @param {(lengths: (number | undefined)[]) => (import("./bytes.js").Bytes | undefined)[]} bodiesOf
 * @returns {import("./index.js").Verified}
 */
export function verifiedOf(json, asked, bodiesOf) {
  const result = JSON.parse(json, (_name, value) => value ?? undefined);
  if (result.reason) throw errorOf(result, asked);
  const { lengths, is_cut: isCut, time, ...rest } = result;
  const [request, body] = bodiesOf(lengths);
  return { ...rest, isCut, time: time && new Date(time), request, body };
}

/**
 * @param {{ reason: string, message: string }} failure
 * @param {string | undefined} asked
 */
function errorOf({ reason, message }, asked = "") {
  const lacksApi = /^(invalid asked|not the response)/.test(message) && /^(\/|https?:\/\/)/.test(asked);
  const explained = lacksApi ? `${message}; start asked with the API's name, as in orders/v1/orders/7` : message;
  return reason === "usage" ? new UsageError(explained) : Object.assign(new VerificationError(explained), { reason });
}

/** @param {string | Uint8Array | undefined} data */
function encoded(data) {
  return typeof data === "string" ? new TextEncoder().encode(data) : data;
}

const TEXTS = /** @type {const} */ (["node", "peer", "asked", "method", "id", "by"]);
/** The module has 4 GiB of memory, and holds the bodies several times. */
const INPUT_MAX = 512 * 1024 * 1024;
