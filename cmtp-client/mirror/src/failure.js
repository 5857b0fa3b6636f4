// Errors that end the program, and retries after all others.

import { setTimeout as sleep } from "node:timers/promises";

/** The exit codes, which have the same meaning as those of `cmtp`. */
export const Exit = { USAGE: 2, INVALID: 4, CONSISTENT: 5 };

/** An error that a retry cannot fix. */
export class Fatal extends Error {
  /**
   * @param {number} exitCode
   * @param {string} message
   */
  constructor(exitCode, message) {
    super(message);
    this.exitCode = exitCode;
  }
}

/**
 * Runs a task again whenever it ends, with growing delays, until it throws a `Fatal`.
 * @param {string} name
 * @param {() => Promise<void>} task
 * @returns {Promise<never>}
 */
export async function retry(name, task) {
  for (let delay = DELAY_MIN_MS; ; delay = Math.min(2 * delay, DELAY_MAX_MS)) {
    const started = performance.now();
    try {
      await task();
    } catch (error) {
      if (error instanceof Fatal) throw error;
      report(`${name}: ${describe(error)}; retrying`);
    }
    if (performance.now() - started > DELAY_MAX_MS) delay = DELAY_MIN_MS;
    await sleep(delay);
  }
}

/**
 * Writes a line to standard error. It may quote a node or a peer, so control characters are removed.
 * @param {string} message
 */
export function report(message) {
  console.error(`cmtp-mirror: ${message.replace(/\p{Cc}+/gu, " ")}`);
}

/**
 * Returns an error's message with its causes.
 * @param {unknown} error
 * @returns {string}
 */
export function describe(error) {
  if (!(error instanceof Error)) return String(error);
  return error.cause ? `${error.message}: ${describe(error.cause)}` : error.message;
}

const DELAY_MIN_MS = 500;
const DELAY_MAX_MS = 30_000;
