// Loads the native library, and turns its operations into promises.

import { createRequire } from "node:module";

import { onAbort } from "./abort.js";
import { Answer } from "./answer.js";
import { invalid, signalOf } from "./arguments.js";
import { Closed, CmtpError, OutcomeUnknown, Rejected, Timeout, Unreachable, Untrusted, UsageError, VerificationError } from "./errors.js";

/** @type {{ native: typeof import("./native.js"), bridge: import("./native.js").Bridge } | undefined} */
let loaded;
/** @type {Map<number, (result: { isOk: boolean, value: unknown }) => void>} */
const pending = new Map();
/**
 * Keeps the process alive while an operation is pending, and only then.
 * @type {NodeJS.Timeout | undefined}
 */
let keepAlive;

/** Loads the library at the first use, so that `verify` and the middleware work without it. */
export function library() {
  if (loaded) return loaded;
  /** @type {typeof import("./native.js")} */
  let native;
  try {
    native = createRequire(import.meta.url)("./cmtp.node");
  } catch (error) {
    const message = `can't load cmtp's native library on ${process.platform} ${process.arch}; install a package that was built for this system`;
    throw Object.assign(new CmtpError(message), { cause: error });
  }
  keepAlive = setInterval(() => {}, 2 ** 31 - 1).unref();
  const bridge = new native.Bridge(deliver);
  // Completes the proofs of streams, and frees the events that group members hold.
  process.once("exit", () => bridge.close());
  return (loaded = { native, bridge });
}

/**
 * Starts an operation and waits for its result.
 * @template T
 * @param {() => import("./native.js").Operation<T>} start
 * @param {AbortSignal} [signal]
 * @returns {Promise<T>}
 */
export async function run(start, signal) {
  checkSignal(signal);
  const operation = start();
  if (pending.size === 0) keepAlive?.ref();
  /** @type {Promise<{ isOk: boolean, value: unknown }>} */
  const result = new Promise((resolve) => pending.set(operation, resolve));
  const forget = signal && onAbort(signal, () => cancel(operation));
  const { isOk, value } = await result;
  forget?.();
  if (isOk) return /** @type {T} */ (value);
  // The error is created here, so that its stack trace leads to the caller.
  throw value === undefined ? signal?.reason : errorOf(/** @type {import("./native.js").Failure} */ (value));
}

/**
 * Like `run`, for an operation that returns JSON.
 * @param {() => import("./native.js").Operation<string>} start
 * @param {import("./index.js").Abortable} options
 */
export async function runForJson(start, options) {
  return JSON.parse(await run(start, signalOf(options)));
}

/**
 * Throws the signal's reason if it has aborted.
 * @param {AbortSignal | undefined} signal
 */
export function checkSignal(signal) {
  if (signal === undefined) return;
  if (typeof signal?.throwIfAborted !== "function") throw invalid("signal", signal, "an AbortSignal");
  signal.throwIfAborted();
}

/**
 * Returns the value of a native method that does not wait.
 * @template T
 * @param {import("./native.js").Immediate<T>} result
 */
export function unwrap(result) {
  if ("error" in result) throw errorOf(result.error);
  return result.value;
}

/** @param {import("./native.js").Response} response */
export function answerOf(response) {
  return new Answer(library().native, response);
}

function deliver() {
  const results = library().bridge.drain();
  for (let index = 0; index < results.length; index += 3) {
    settle(Number(results[index]), Boolean(results[index + 1]), results[index + 2]);
  }
}

/** @param {number} operation */
function cancel(operation) {
  library().bridge.cancel(operation);
  settle(operation, false, undefined);
}

/**
 * @param {number} operation
 * @param {boolean} isOk
 * @param {unknown} value
 */
function settle(operation, isOk, value) {
  pending.get(operation)?.({ isOk, value });
  pending.delete(operation);
  if (pending.size === 0) keepAlive?.unref();
}

/** @param {import("./native.js").Failure} failure */
function errorOf({ kind = "", message, status, remedy, retryAfter, response }) {
  const details = { status, remedy, retryAfter: retryAfter === undefined ? undefined : Number(retryAfter) * 1000 };
  return new (CLASSES[kind] ?? CmtpError)(message, { ...details, answer: response && answerOf(response) });
}

/** @type {Record<string, typeof CmtpError>} */
const CLASSES = {
  usage: UsageError,
  unreachable: Unreachable,
  untrusted: Untrusted,
  timeout: Timeout,
  rejected: Rejected,
  "outcome-unknown": OutcomeUnknown,
  invalid: VerificationError,
  closed: Closed,
};
