// The npm package in a browser. `shared` has the files that Node.js uses too.

import { prepare } from "./library.js";
import { UsageError } from "./shared/errors.js";
import { connectWith } from "./shared/node.js";

export * from "./shared/errors.js";
export { acceptLog } from "./library.js";
export { verify } from "./verify.js";

/**
 * @param {string} url
 * @param {import("./shared/index.js").ConnectOptions} [options]
 */
export function connect(url, options) {
  return connectWith(prepare, url, options);
}

/** @returns {never} */
export function proofOf() {
  throw new UsageError("proofOf is not available in a browser; use node.call, whose answer has the proof");
}
