// `verify` in Node.js, where it does not wait and also reads files.

import { readFileSync } from "node:fs";

import { bytes } from "./arguments.js";
import { inputOf, verdictOf } from "./verifier.js";

/** @type {WebAssembly.Module | undefined} */
let compiled;

/** @type {typeof import("./index.js").verify} */
export function verify(proof, options) {
  const input = inputOf(proof, options, contentOf);
  compiled ??= new WebAssembly.Module(readFileSync(new URL("./verifier.wasm", import.meta.url)));
  return verdictOf(input, new WebAssembly.Instance(compiled), (view) => Buffer.from(view));
}

/**
 * @param {string} name
 * @param {unknown} value Bytes, or the path of a file.
 */
function contentOf(name, value) {
  if (typeof value === "string" || value instanceof URL) return readFileSync(value);
  return bytes(name, value, name === "proof" ? PROOF : "bytes or a path");
}

const PROOF = "bytes or a path, such as answer.proof or await proofOf(response).read()";
