// `verify` in Node.js, where it does not wait and also reads files.

import { accessSync, constants, readFileSync, statSync } from "node:fs";
import { fileURLToPath } from "node:url";

import { addon } from "./addon.js";
import { bytes } from "./arguments.js";
import { checkSize, inputOf, verdictOf, verifiedOf } from "./verifier.js";

/** @type {{ native: import("./native.js").Addon } | { module: WebAssembly.Module } | undefined} */
let loaded;

/** @type {typeof import("./index.js").verify} */
export function verify(proof, options) {
  const verifier = (loaded ??= load());
  if ("module" in verifier) {
    return verdictOf(inputOf(proof, options, contentOf), new WebAssembly.Instance(verifier.module), (view) => Buffer.from(view));
  }
  // The library reads a file itself, which saves a copy.
  const file = regularFile(proof);
  const { parts, size, asked } = inputOf(file ? new Uint8Array() : proof, options, contentOf);
  checkSize(size + (file?.size ?? 0));
  const [json, ...bodies] = verifier.native.verify(parts, file?.path);
  return verifiedOf(json, asked, () => bodies);
}

/** The native library is many times faster, but not built for every system. */
function load() {
  try {
    return { native: addon() };
  } catch {
    return { module: new WebAssembly.Module(readFileSync(new URL("./verifier.wasm", import.meta.url))) };
  }
}

/**
 * Returns the path and size of a readable file. For anything else, {@link contentOf} gives the content or the error.
 * @param {unknown} proof
 */
function regularFile(proof) {
  if (typeof proof !== "string" && !(proof instanceof URL)) return undefined;
  try {
    accessSync(proof, constants.R_OK);
    const found = statSync(proof);
    return found.isFile() ? { path: proof instanceof URL ? fileURLToPath(proof) : proof, size: found.size } : undefined;
  } catch {
    return undefined;
  }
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
