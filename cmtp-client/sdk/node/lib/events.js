// Subscriptions and consumer groups.

import { invalid, milliseconds, only, signalOf, text, unsigned } from "./arguments.js";
import { run } from "./bridge.js";
import { UsageError } from "./errors.js";
import { Feed } from "./feed.js";

/** @typedef {import("./index.js").Group} Declared */

/**
 * @param {import("./native.js").Node} node
 * @param {string} channel
 * @param {import("./index.js").SubscribeOptions} options
 */
export function subscribe(node, channel, options) {
  const { start, after, signal } = only(options, ["start", "after", "signal"]);
  if (after === undefined) return new Feed(node.subscribe(channel, startOf("start", start ?? "now")), eventOf, signal);
  if (start !== undefined) throw new UsageError("the options start and after exclude each other; pass only one");
  const [, sequence, time] = /^(\d{1,19})(?:@(\d{1,18}))?$/.exec(text("after", after)) ?? [];
  if (!sequence) throw invalid("after", after, "the position of an event");
  return new Feed(node.resume(channel, BigInt(sequence), time ? BigInt(time) : undefined), eventOf, signal);
}

/** @implements {Declared} */
export class Group {
  #group;

  /** @param {import("./native.js").Group} group */
  constructor(group) {
    this.#group = group;
  }

  /** @type {Declared["subscribe"]} */
  subscribe(options = {}) {
    const { concurrency = 1, signal } = only(options, ["concurrency", "signal"]);
    if (!Number.isInteger(concurrency) || concurrency < 1 || concurrency > 1000) throw invalid("concurrency", concurrency, "1 to 1000");
    return new Feed(this.#group.subscribe(BigInt(concurrency)), eventOf, signal);
  }

  /** @type {Declared["deadLetters"]} */
  deadLetters(options = {}) {
    return new Feed(this.#group.deadLetters(), eventOf, signalOf(options));
  }

  /** @type {Declared["ack"]} */
  async ack(events, options = {}) {
    await run(() => this.#group.ack(sequences(events)), signalOf(options));
  }

  /** @type {Declared["nack"]} */
  async nack(events, options = {}) {
    const { delay = 0, signal } = only(options, ["delay", "signal"]);
    await run(() => this.#group.nack(sequences(events), milliseconds("delay", delay)), signal);
  }

  /** @type {Declared["bury"]} */
  async bury(events, reason, options = {}) {
    await run(() => this.#group.bury(sequences(events), text("reason", reason)), signalOf(options));
  }

  /** @type {Declared["seek"]} */
  async seek(to, options = {}) {
    await run(() => this.#group.seek(startOf("position", to)), signalOf(options));
  }

  /** @type {Declared["remove"]} */
  async remove(options = {}) {
    await run(() => this.#group.remove(), signalOf(options));
  }
}

/**
 * @param {import("./native.js").Event} event
 * @returns {import("./index.js").Event}
 */
function eventOf({ sequence, time, data, json, missed, tries, isErased }) {
  const details = JSON.parse(json);
  return {
    sequence,
    // A `Date` lacks the microseconds by which the node recognizes an event.
    position: time === undefined ? `${sequence}` : `${sequence}@${time}`,
    time: time === undefined ? undefined : new Date(Number(time / 1000n)),
    data,
    publisher: details.from,
    key: details.key,
    contentType: details.content_type,
    isErased,
    missed,
    tries: Number(tries),
    reason: details.reason,
    details,
  };
}

/**
 * @param {string} name
 * @param {import("./index.js").Start} start
 * @returns {import("./native.js").Start}
 */
function startOf(name, start) {
  if (start === "now") return [];
  if (start === "first") return [1n];
  if (start instanceof Date && start.getTime() >= 0) return [undefined, BigInt(start.getTime()) * 1000n];
  if (typeof start === "bigint" || typeof start === "number") return [unsigned(name, start)];
  throw invalid(name, start, '"now", "first", a sequence number or a Date');
}

/** @param {import("./index.js").Events} events */
function sequences(events) {
  return [events].flat().map((event) => unsigned("event", typeof event === "object" ? event?.sequence : event));
}
