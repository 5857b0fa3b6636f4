// The connection to a node.

import { untilAborted } from "./abort.js";
import { bytes, invalid, json, milliseconds, only, optional, pairs, signalOf, text } from "./arguments.js";
import { answerOf, attached, checkSignal, run } from "./bridge.js";
import { Contracts } from "./contracts.js";
import { UsageError } from "./errors.js";
import { Group, subscribe } from "./events.js";
import { Names } from "./names.js";
import { State } from "./state.js";

/** @typedef {import("./index.js").Node} Declared */

/**
 * @param {import("./native.js").Prepare} prepare
 * @param {string | import("./index.js").ConnectOptions} [first]
 * @param {import("./index.js").ConnectOptions} [second]
 * @returns {Promise<Declared>}
 */
export async function connectWith(prepare, first, second) {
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
  checkSignal(signal);
  return new Node(await run(await untilAborted(prepare(settings), signal), signal));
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
    const settings = callSettings(options || {});
    return answerOf(await run(() => this.#node.call(text("target", target), body, ...settings), options?.signal));
  }

  /** @type {Declared["publish"]} */
  async publish(channel, data, options = {}) {
    const { key, signal } = only(options, ["key", "signal"]);
    return await run(() => this.#node.publish(text("channel", channel), bytes("data", data), optional(text, "key", key)), signal);
  }

  /** @type {Declared["publishAll"]} */
  async publishAll(channel, events, options = {}) {
    const { key, signal } = only(options, ["key", "signal"]);
    // The value is not shown, because it is often confidential.
    if (!Array.isArray(events)) throw new UsageError(`invalid events of type ${typeof events}; expected an array`);
    const bodies = events.map((data) => bytes("data", data));
    return await run(() => this.#node.publishAll(text("channel", channel), bodies, optional(text, "key", key)), signal);
  }

  /** @type {Declared["subscribe"]} */
  subscribe(channel, options = {}) {
    return subscribe(this.#node, text("channel", channel), options);
  }

  /** @type {Declared["group"]} */
  group(channel, name) {
    return new Group(this.#node.group(text("channel", channel), text("name", name)));
  }

  /** @type {Declared["fetchFor"]} */
  fetchFor(api, options = {}) {
    return attached().fetchFor(this.#node, api, options);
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

/**
 * @param {import("./index.js").CallOptions} options
 * @returns {import("./native.js").CallOptions}
 */
function callSettings(options) {
  const { args, method, fields, timeout } = only(options, ["args", "method", "fields", "timeout", "signal"]);
  if (args !== undefined && !Array.isArray(args)) throw invalid("args", args, "an array");
  return [
    optional(json, "args", args),
    optional(text, "method", method),
    optional(pairs, "fields", fields)?.map(({ name, value }) => [name, value]),
    optional(milliseconds, "timeout", timeout),
  ];
}
