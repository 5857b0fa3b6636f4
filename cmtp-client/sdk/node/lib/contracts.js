// Calls and deployment of contracts.

import { bytes, json, only, signalOf, text } from "./arguments.js";
import { answerOf, run, runForJson } from "./bridge.js";

/** @typedef {import("./index.js").Contracts} Declared */

/** @implements {Declared} */
export class Contracts {
  #contracts;

  /** @param {import("./native.js").Node} node */
  constructor(node) {
    this.#contracts = node.contracts();
  }

  /** @type {Declared["call"]} */
  async call(name, message, options = {}) {
    return answerOf(await run(() => this.#contracts.call(text("name", name), json("message", message)), signalOf(options)));
  }

  /** @type {Declared["query"]} */
  async query(name, message, options = {}) {
    return answerOf(await run(() => this.#contracts.query(text("name", name), json("message", message)), signalOf(options)));
  }

  /** @type {Declared["deploy"]} */
  async deploy(name, module, options = {}) {
    const { signal, ...settings } = only(options, ["version", "message", "reads", "upgrade", "rows", "bytes", "signal"]);
    const encoded = json("options", settings);
    return await runForJson(() => this.#contracts.deploy(text("name", name), bytes("module", module), encoded), { signal });
  }

  /** @type {Declared["upgrade"]} */
  async upgrade(name, module, options) {
    const { signal, ...settings } = only(options, ["version", "message", "reads", "announce", "signal"]);
    return await runForJson(() => this.#contracts.upgrade(text("name", name), bytes("module", module), json("options", settings)), { signal });
  }

  /** @type {Declared["info"]} */
  info(name, options = {}) {
    return runForJson(() => this.#contracts.info(text("name", name)), options);
  }

  /** @type {Declared["pause"]} */
  pause(name, options = {}) {
    return runForJson(() => this.#contracts.pause(text("name", name)), options);
  }

  /** @type {Declared["resume"]} */
  resume(name, options = {}) {
    return runForJson(() => this.#contracts.resume(text("name", name)), options);
  }

  /** @type {Declared["list"]} */
  async list(options = {}) {
    return await run(() => this.#contracts.list(), signalOf(options));
  }
}
