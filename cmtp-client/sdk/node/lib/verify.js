// Offline verification, by the WebAssembly build of the Rust verifier.

import { readFileSync } from "node:fs";

import { bytes, only, optional, pairs, text } from "./arguments.js";
import { UsageError, VerificationError } from "./errors.js";

/**
 * @typedef {object} Exports
 * @property {WebAssembly.Memory} memory
 * @property {(length: number) => number} input
 * @property {(options: number) => number} check
 * @property {() => number} output
 */

/** @type {WebAssembly.Module | undefined} */
let compiled;

/** @type {typeof import("./index.js").verify} */
export function verify(proof, options) {
  if (options?.node === undefined) throw new UsageError("verify needs the DID that you trust; pass { node }, as the node's operator gives it");
  only(options, ["node", "peer", "keyList", "asked", "method", "data", "fields", "id", "by"]);
  const [data, keyList] = [optional(bytes, "data", options.data), optional(contentOf, "keyList", options.keyList)];
  const expected = {
    ...Object.fromEntries(TEXTS.map((name) => [name, optional(text, name, options[name])])),
    fields: optional(pairs, "fields", options.fields),
    data: data?.length,
    keyList: keyList?.length,
  };
  const { result, bodies } = check(Buffer.from(JSON.stringify(expected)), [data, keyList, contentOf("proof", proof, PROOF)]);
  if (result.reason) throw errorOf(result, options.asked);
  const { lengths: [request, body], is_cut: isCut, time, ...rest } = result;
  return {
    ...rest,
    isCut,
    time: time && new Date(time),
    request: request === undefined ? undefined : Buffer.from(bodies.subarray(0, request)),
    body: body === undefined ? undefined : Buffer.from(bodies.subarray(request, (request ?? 0) + body)),
  };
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

/**
 * Uses a new instance of the module, so that no file affects the next and its memory is freed.
 * @param {Buffer} options
 * @param {(Buffer | undefined)[]} parts
 */
function check(options, parts) {
  const input = [options, ...parts].filter((part) => part !== undefined);
  const size = input.reduce((sum, part) => sum + part.length, 0);
  if (size > INPUT_MAX) throw new UsageError(`the proof has ${size} bytes, and verify takes at most ${INPUT_MAX}; use cmtp verify`);
  compiled ??= new WebAssembly.Module(readFileSync(new URL("./verifier.wasm", import.meta.url)));
  const exports = /** @type {Exports} */ (new WebAssembly.Instance(compiled).exports);
  // WebAssembly returns signed numbers. A call can grow the memory, which replaces its buffer.
  let offset = exports.input(size) >>> 0;
  for (const part of input) offset += part.copy(new Uint8Array(exports.memory.buffer, offset));
  const length = exports.check(options.length) >>> 0;
  const output = Buffer.from(exports.memory.buffer, exports.output() >>> 0);
  return { result: JSON.parse(output.toString("utf8", 0, length), (_name, value) => value ?? undefined), bodies: output.subarray(length) };
}

/**
 * @param {string} name
 * @param {unknown} value Bytes, or the path of a file.
 * @param {string} expected
 */
function contentOf(name, value, expected = "bytes or a path") {
  return typeof value === "string" || value instanceof URL ? readFileSync(value) : bytes(name, value, expected);
}

const PROOF = "bytes or a path, such as answer.proof or await proofOf(response).read()";
const TEXTS = /** @type {const} */ (["node", "peer", "asked", "method", "id", "by"]);
/** The module has 4 GiB of memory, and holds the bodies several times. */
const INPUT_MAX = 512 * 1024 * 1024;
