import { Rejection } from "./rejection.js";

/**
 * Reads a request's body and puts it back, so that a body parser or a handler can read it again.
 * @param {import("node:http").IncomingMessage} request
 * @param {number} max
 * @returns {Promise<Buffer>}
 */
export async function peekBody(request, max) {
  const known = bodies.get(request);
  if (Number(request.headers["content-length"] ?? known?.length) > max) throw tooLarge(max);
  if (known) return known;
  if (request.readableDidRead || request.readableEncoding) {
    throw new Rejection(500, "the body was read before its signature was checked; put requireCaller before express.json() and other body parsers");
  }
  /** @type {Buffer[]} */
  const parts = [];
  for (let length = 0; ; await progress(request)) {
    // Asking for no more than is buffered keeps the stream from emitting "end".
    while (request.readableLength > 0) {
      const part = request.read(request.readableLength);
      length += part.length;
      if (length > max) throw tooLarge(max);
      parts.push(part);
    }
    if (request.complete) break;
    if (request.destroyed) throw new Rejection(400, "the connection closed before the end of the body");
  }
  const body = Buffer.concat(parts);
  if (body.length > 0) request.unshift(body);
  bodies.set(request, body);
  return body;
}

/**
 * Waits for more of the body, for its end, or for the connection to close.
 * @param {import("node:http").IncomingMessage} request
 * @returns {Promise<void>}
 */
function progress(request) {
  return new Promise((resolve) => {
    const done = () => {
      request.off("readable", done).off("close", done);
      // The stream notices the removal of a "readable" listener only in the next tick.
      process.nextTick(resolve);
    };
    request.on("readable", done).on("close", done);
  });
}

/** @param {number} max */
function tooLarge(max) {
  return new Rejection(413, `the body exceeds this service's limit of ${max} bytes; send less, or raise maxBody`);
}

/**
 * For a request that passes the middleware twice.
 * @type {WeakMap<import("node:http").IncomingMessage, Buffer>}
 */
const bodies = new WeakMap();
