// Turns the operations of the Rust library into promises.

import { onAbort } from "./abort.js";
import { Answer } from "./answer.js";
import { invalid, signalOf } from "./arguments.js";
import { Closed, CmtpError, OutcomeUnknown, Rejected, Timeout, Unreachable, Untrusted, UsageError, VerificationError } from "./errors.js";

/** @type {import("./native.js").Library} */
let library;
/** @type {Map<number, (result: { isOk: boolean, value: unknown }) => void>} */
const pending = new Map();

/**
 * Starts to use a library that has been loaded, and gives its handles their methods.
 * @param {import("./native.js").Library} loaded
 */
export function attach(loaded) {
  library = loaded;
  for (const method of METHODS) {
    /**
     * @this {object}
     * @param {unknown[]} values
     */
    library.Handle.prototype[method] = function (...values) {
      const result = library.invoke(this, method, values);
      if (typeof result === "number") return result;
      if ("error" in result) throw errorOf(result.error);
      return result.value;
    };
  }
}

/** Returns the library. Only the owner of a handle may call this. */
export function attached() {
  return library;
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
  if (pending.size === 0) library.setBusy(true);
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

/** @param {import("./native.js").Response} response */
export function answerOf(response) {
  return new Answer(library, response);
}

/** @param {number} operation */
function cancel(operation) {
  library.cancel(operation);
  settle(operation, false, undefined);
}

/**
 * Reports the result of an operation.
 * @param {number} operation
 * @param {boolean} isOk
 * @param {unknown} value
 */
export function settle(operation, isOk, value) {
  pending.get(operation)?.({ isOk, value });
  pending.delete(operation);
  if (pending.size === 0) library.setBusy(false);
}

/**
 * Fails all operations.
 * @param {import("./native.js").Failure} failure
 */
export function failAll(failure) {
  for (const operation of pending.keys()) settle(operation, false, failure);
}

/** @param {import("./native.js").Failure} failure */
function errorOf({ kind = "", message, status, remedy, retryAfter, published, response }) {
  const details = { status, remedy, retryAfter: retryAfter === undefined ? undefined : Number(retryAfter) * 1000 };
  const count = published === undefined ? undefined : Number(published);
  return new (CLASSES[kind] ?? CmtpError)(message, { ...details, published: count, answer: response && answerOf(response) });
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

/** The methods of all handles in `native.d.ts`. */
const METHODS = [
  ...["did", "caller", "state", "names", "contracts", "call", "api", "atPeer", "close"],
  ...["publish", "publishAll", "subscribe", "resume", "group"],
  ...["ready", "next", "nextBuffered", "deadLetters", "ack", "nack", "bury", "seek", "remove"],
  ...["get", "write", "writeAll", "list", "history", "watch"],
  ...["register", "whois", "renew", "transfer", "release"],
  ...["query", "deploy", "upgrade", "info", "pause", "send", "id", "read"],
];
