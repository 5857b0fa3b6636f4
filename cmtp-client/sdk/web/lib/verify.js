// `verify` in a browser, where it waits for the verifier's download.

import { copy } from "./bytes.js";
import { compile, once } from "./module.js";
import { bytes } from "./shared/arguments.js";
import { UsageError } from "./shared/errors.js";
import { inputOf, verdictOf } from "./shared/verifier.js";

/**
 * @param {unknown} proof
 * @param {import("./shared/index.js").VerifyOptions} options
 */
export async function verify(proof, options) {
  const input = inputOf(proof, options, contentOf);
  return verdictOf(input, await WebAssembly.instantiate(await compiled()), copy);
}

/**
 * @param {string} name
 * @param {unknown} value
 */
function contentOf(name, value) {
  if (typeof value === "string") throw new UsageError(`${name} can't be a path in a browser; pass ${EXPECTED}`);
  return bytes(name, value, EXPECTED);
}

const compiled = once(() => compile(new URL("./verifier.wasm", import.meta.url)));
const EXPECTED = "bytes, such as answer.proof or await file.arrayBuffer()";
