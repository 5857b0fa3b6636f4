import { UsageError } from "./shared/errors.js";

/** Converts to a string like a `Buffer`, so that `String(event.data)` works as in Node.js. */
class Bytes extends Uint8Array {
  toString(encoding = "utf8") {
    if (!/^utf-?8$/i.test(encoding)) throw new UsageError(`toString decodes only UTF-8 in a browser, and not ${encoding}`);
    return decoder.decode(this);
  }
}

/**
 * Copies bytes, such as those in a module's memory.
 * @param {Uint8Array} view
 */
export function copy(view) {
  // In a checkout, the declared type is that of Node.js.
  return /** @type {import("./shared/bytes.js").Bytes} */ (/** @type {unknown} */ (new Bytes(view)));
}

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
