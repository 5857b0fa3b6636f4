// The node's key-value store.

import { bytes, invalid, milliseconds, only, optional, signalOf, text, unsigned } from "./arguments.js";
import { run } from "./bridge.js";
import { UsageError } from "./errors.js";
import { Feed } from "./feed.js";

/** @typedef {import("./index.js").State} Declared */

/** @implements {Declared} */
export class State {
  #state;

  /** @param {import("./native.js").Node} node */
  constructor(node) {
    this.#state = node.state();
  }

  /** @type {Declared["get"]} */
  async get(key, options = {}) {
    const { version, signal } = only(options, ["version", "signal"]);
    return await run(() => this.#state.get(text("key", key), optional(unsigned, "version", version)), signal);
  }

  /** @type {Declared["put"]} */
  async put(key, data, options = {}) {
    const { signal, ...settings } = only(options, ["ifVersion", "contentType", "ttl", "signal"]);
    return await run(() => this.#state.write(...changeOf({ key, data, ...settings })), signal);
  }

  /** @type {Declared["delete"]} */
  async delete(key, options = {}) {
    const { ifVersion, signal } = only(options, ["ifVersion", "signal"]);
    return await run(() => this.#state.write(...changeOf({ key, ifVersion, delete: true })), signal);
  }

  /** @type {Declared["batch"]} */
  async batch(prefix, changes, options = {}) {
    if (!Array.isArray(changes)) throw invalid("changes", changes, "an array");
    return await run(() => this.#state.writeAll(text("prefix", prefix), changes.map(changeOf)), signalOf(options));
  }

  /** @type {Declared["list"]} */
  async list(prefix, options = {}) {
    return (await run(() => this.#state.list(text("prefix", prefix)), signalOf(options))).map(rowOf);
  }

  /** @type {Declared["history"]} */
  async history(key, options = {}) {
    return (await run(() => this.#state.history(text("key", key)), signalOf(options))).map(rowOf);
  }

  /** @type {Declared["watch"]} */
  watch(key, options = {}) {
    return new Feed(this.#state.watch(text("key", key)), (update) => update, signalOf(options));
  }
}

/**
 * @param {import("./index.js").Change} change
 * @returns {[key: string, change: import("./native.js").Change]}
 */
function changeOf(change) {
  const { key, data, ifVersion, contentType, ttl } = only(change, ["key", "data", "delete", "ifVersion", "contentType", "ttl"]);
  if (change.delete && data !== undefined) throw new UsageError(`the change of ${key} has both data and delete; pass only one`);
  const name = text("key", key);
  // Missing data is an error, so that an undefined variable does not delete the key.
  const content = change.delete ? undefined : bytes("data", data);
  return [name, [content, optional(unsigned, "ifVersion", ifVersion), optional(text, "contentType", contentType), optional(milliseconds, "ttl", ttl)]];
}

/**
 * @param {import("./native.js").Row} row
 * @returns {import("./index.js").Row}
 */
function rowOf({ target, version, size, time, expires }) {
  return {
    key: target.replace(/^0xS:/, ""),
    version,
    size: size === undefined ? undefined : Number(size),
    time: time ? new Date(time) : undefined,
    expires: expires ? new Date(expires) : undefined,
  };
}
