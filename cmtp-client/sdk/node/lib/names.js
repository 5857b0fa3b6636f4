// The Registrar, which maps names to targets.

import { signalOf, text } from "./arguments.js";
import { run, runForJson } from "./bridge.js";

/** @typedef {import("./index.js").Names} Declared */

/** @implements {Declared} */
export class Names {
  #names;

  /** @param {import("./native.js").Node} node */
  constructor(node) {
    this.#names = node.names();
  }

  /** @type {Declared["register"]} */
  register(name, target, options = {}) {
    return runForJson(() => this.#names.register(text("name", name), text("target", target)), options);
  }

  /** @type {Declared["whois"]} */
  whois(name, options = {}) {
    return runForJson(() => this.#names.whois(text("name", name)), options);
  }

  /** @type {Declared["renew"]} */
  renew(name, options = {}) {
    return runForJson(() => this.#names.renew(text("name", name)), options);
  }

  /** @type {Declared["transfer"]} */
  transfer(name, owner, options = {}) {
    return runForJson(() => this.#names.transfer(text("name", name), text("owner", owner)), options);
  }

  /** @type {Declared["release"]} */
  async release(name, options = {}) {
    await runForJson(() => this.#names.release(text("name", name)), options);
  }

  /** @type {Declared["list"]} */
  async list(options = {}) {
    return (await run(() => this.#names.list(), signalOf(options))).map((json) => JSON.parse(json));
  }
}
