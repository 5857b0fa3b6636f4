// Request and response bodies as web streams.

import { Duplex, pipeline } from "node:stream";
import zlib from "node:zlib";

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

/** Decodes `deflate`, which some servers send without zlib's header. */
function createAnyInflate() {
  return Duplex.from(async function* (/** @type {AsyncIterable<Uint8Array>} */ source) {
    const chunks = source[Symbol.asyncIterator]();
    const first = await chunks.next();
    if (first.done) return;
    const inflate = (first.value[0] & 0x0f) === 8 ? zlib.createInflate() : zlib.createInflateRaw();
    inflate.write(first.value);
    yield* pipeline({ [Symbol.asyncIterator]: () => chunks }, inflate, () => {});
  });
}

/**
 * Older versions of Node.js have no zstd, and their `fetch` does not decode it either.
 * @type {Map<string, (() => Duplex) | undefined>}
 */
const DECODERS = new Map([
  ["gzip", zlib.createGunzip],
  ["x-gzip", zlib.createGunzip],
  ["deflate", createAnyInflate],
  ["br", zlib.createBrotliDecompress],
  ["zstd", Reflect.get(zlib, "createZstdDecompress")],
]);
/** The protocol's `body-ceiling`. */
const BODY_CEILING = 128 * 1024 * 1024;
