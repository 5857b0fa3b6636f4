// The connection to a node.

import { bytes, invalid, json, milliseconds, only, optional, pairs, signalOf, text } from "./arguments.js";
import { answerOf, library, run, unwrap } from "./bridge.js";
import { Contracts } from "./contracts.js";
import { Group, subscribe } from "./events.js";
import { fetchFrom } from "./fetch.js";
import { Names } from "./names.js";
import { State } from "./state.js";

/** @typedef {import("./index.js").Node} Declared */

/**
 * @param {string | import("./index.js").ConnectOptions} [first]
 * @param {import("./index.js").ConnectOptions} [second]
 * @returns {Promise<Declared>}
 */
export async function connect(first, second) {
  const isOptions = typeof first === "object" && !(first instanceof URL) && second === undefined;
  const [url, options = {}] = isOptions ? [undefined, first] : [first, second];
  const { home, persona, token, login = false, signal } = only(options, ["home", "persona", "token", "login", "signal"]);
  if (typeof login !== "boolean") throw invalid("login", login, "true or false");
  const settings = {
    url: optional(text, "url", url),
    home: optional(text, "home", home),
    persona: optional(text, "persona", persona),
    token: optional(text, "token", token),
    login,
  };
  const { native, bridge } = library();
  return new Node(await run(() => native.connect(bridge, settings), signal));
}

/** @implements {Declared} */
class Node {
  #node;

  /** @param {import("./native.js").Node} node */
  constructor(node) {
    this.#node = node;
    this.did = node.did();
    this.caller = node.caller();
    this.state = new State(node);
    this.names = new Names(node);
    this.contracts = new Contracts(node);
  }

  /** @type {Declared["call"]} */
  async call(target, data, options) {
    const body = optional(bytes, "data", data);
    const settings = options && callSettings(options);
    return answerOf(await run(() => this.#node.call(text("target", target), body, settings), options?.signal));
  }

  /** @type {Declared["publish"]} */
  async publish(channel, data, options = {}) {
    const { key, signal } = only(options, ["key", "signal"]);
    return await run(() => this.#node.publish(text("channel", channel), bytes("data", data), optional(text, "key", key)), signal);
  }

  /** @type {Declared["subscribe"]} */
  subscribe(channel, options = {}) {
    return subscribe(this.#node, text("channel", channel), options);
  }

  /** @type {Declared["group"]} */
  group(channel, name) {
    return new Group(unwrap(this.#node.group(text("channel", channel), text("name", name))));
  }

  /** @type {Declared["fetchFor"]} */
  fetchFor(api, options = {}) {
    const { proofs, tsa, witnesses } = only(options, ["proofs", "tsa", "witnesses"]);
    const native = this.#node.api(
      text("api", api), optional(text, "proofs", proofs), optional(text, "tsa", tsa), optional(text, "witnesses", witnesses));
    return fetchFrom(unwrap(native));
  }

  /** @type {Declared["atPeer"]} */
  async atPeer(peer, options = {}) {
    return new Node(await run(() => this.#node.atPeer(text("peer", peer)), signalOf(options)));
  }

  close() {
    return run(() => this.#node.close());
  }

  [Symbol.asyncDispose]() {
    return this.close();
  }
}

/** @param {import("./index.js").CallOptions} options */
function callSettings(options) {
  const { args, method, fields, timeout } = only(options, ["args", "method", "fields", "timeout", "signal"]);
  if (args !== undefined && !Array.isArray(args)) throw invalid("args", args, "an array");
  return {
    args: optional(json, "args", args),
    method: optional(text, "method", method),
    fields: optional(pairs, "fields", fields),
    timeout: optional(milliseconds, "timeout", timeout),
  };
}
