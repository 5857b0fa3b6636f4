// The package's error classes. `index.d.ts` says when each is thrown.

/** @typedef {import("./index.js").Answer} Answer */

export class CmtpError extends Error {
  /** Private, so that a logged error does not include the response's content. */
  #answer;

  /**
   * @param {string} message
   * @param {{ status?: number, remedy?: string, retryAfter?: number, published?: number, answer?: Answer }} details
   */
  constructor(message, { answer, ...details } = {}) {
    super(message);
    Object.defineProperty(this, "name", { value: new.target.name, writable: true, configurable: true });
    this.#answer = answer;
    Object.assign(this, Object.fromEntries(Object.entries(details).filter(([, value]) => value !== undefined)));
  }

  get answer() {
    return this.#answer;
  }

  get proof() {
    return this.#answer?.proof;
  }
}

export class UsageError extends CmtpError {}
export class Unreachable extends CmtpError {}
export class Untrusted extends CmtpError {}
export class Timeout extends CmtpError {}
export class Rejected extends CmtpError {}
export class OutcomeUnknown extends CmtpError {}
export class Closed extends CmtpError {}

export class VerificationError extends CmtpError {
  /** @type {import("./index.js").VerificationError["reason"]} */
  reason = "invalid";
}
