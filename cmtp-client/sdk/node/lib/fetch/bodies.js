// Request and response bodies as web streams.

import { Duplex } from "node:stream";
import { createBrotliDecompress, createGunzip, createInflate } from "node:zlib";

import { UsageError } from "../errors.js";
import { Feed } from "../feed.js";

/**
 * Reads a request's whole body, because a request is signed before it is sent.
 * @param {Request} request
 * @param {AbortSignal | undefined} signal
 */
export async function readBody(request, signal) {
  /** @type {Uint8Array[]} */
  const parts = [];
  let length = 0;
  /** @param {Uint8Array} part */
  const write = (part) => {
    length += part.length;
    if (length > BODY_CEILING) throw new UsageError(`the body exceeds ${BODY_CEILING} bytes, which no node accepts; upload it in parts`);
    parts.push(part);
  };
  await request.body?.pipeTo(new WritableStream({ write }), { signal });
  return Buffer.concat(parts);
}

/**
 * Returns a response's body, decompressed as `fetch` does.
 * @param {import("../native.js").Source<Buffer>} body
 * @param {string | null} encoding
 * @param {AbortSignal | undefined} signal
 * @returns {ReadableStream<Uint8Array>}
 */
export function streamOf(body, encoding, signal) {
  const parts = new Feed(body, (part) => part, signal);
  let isCancelled = false;
  /** @type {UnderlyingDefaultSource<Uint8Array>} */
  const source = {
    async pull(controller) {
      const { done, value } = await parts.next();
      if (isCancelled) return;
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel() {
      isCancelled = true;
      parts.close();
    },
  };
  // Without read-ahead, a body that nobody reads does not keep the process alive.
  const stream = new ReadableStream(source, { highWaterMark: 0 });
  const decoder = DECODERS.get(encoding?.toLowerCase() ?? "");
  if (!decoder) return stream;
  return stream.pipeThrough(/** @type {TransformStream} */ (/** @type {unknown} */ (Duplex.toWeb(decoder()))));
}

/** @type {Map<string, () => Duplex>} */
const DECODERS = new Map([["gzip", createGunzip], ["deflate", createInflate], ["br", createBrotliDecompress]]);
/** The protocol's `body-ceiling`. */
const BODY_CEILING = 128 * 1024 * 1024;
