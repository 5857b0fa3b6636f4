// The copy of a channel in a Hypercore. Block n is event n + 1, until a restore makes the numbers jump.

import { BLOCK_MAX } from "./catalog.js";
import { Cmtp } from "./cmtp.js";
import { report } from "./failure.js";

/** @import Hypercore from "hypercore" */

/**
 * Appends a channel's events until an error occurs, or until the signal aborts.
 * @param {{ url: string, name: string, core: Hypercore, signal: AbortSignal }} channel
 */
export async function followChannel({ url, name, core, signal }) {
  // The numbers that restores have skipped.
  let skipped = core.length > 0 ? sequenceOf(await core.get(core.length - 1)) - core.length : 0;
  const args = ["sub", `${url}/0xE:${name}`, "--from", String(skipped + core.length + 1), "--json", "--login"];
  for await (const lines of new Cmtp(args, { signal }).lines()) {
    /** @type {Buffer[]} */
    const blocks = [];
    const next = () => skipped + core.length + blocks.length + 1;
    for (const line of lines) {
      /** @type {{ sequence: number, previous?: number }} */
      const { sequence, previous } = JSON.parse(line);
      if (!(sequence >= next())) throw new Error(`expected event ${next()}, but got ${sequence}`);
      if (previous !== undefined) {
        if (previous >= next()) report(`channel ${name}: events ${next()} to ${previous} expired unread`);
        skipped += sequence - next();
      }
      if (sequence - next() > EXPIRED_MAX) {
        await core.append(blocks.splice(0));
        throw new Error(`more than ${EXPIRED_MAX} events before ${sequence} expired unread; remove --channel ${name}`);
      }
      if (sequence > next()) report(`channel ${name}: events ${next()} to ${sequence - 1} expired unread`);
      while (next() < sequence) {
        blocks.push(Buffer.from(JSON.stringify({ sequence: next(), expired: true })));
        if (blocks.length >= BATCH_MAX) await core.append(blocks.splice(0));
      }
      const fits = Buffer.byteLength(line) <= BLOCK_MAX;
      if (!fits) report(`channel ${name}: event ${sequence} is omitted, because it has more than ${BLOCK_MAX} bytes`);
      blocks.push(Buffer.from(fits ? line : JSON.stringify({ sequence, omitted: true })));
    }
    await core.append(blocks);
  }
}

/**
 * Returns the block of an event, or null if the core has none.
 * @param {Hypercore} core
 * @param {number} sequence
 * @param {{ timeout: number }} wait
 */
export async function findEvent(core, sequence, wait) {
  // Without a restore, the first guess is right.
  let end = Math.min(sequence, core.length);
  for (let start = 0, index = end - 1; start < end; index = Math.floor((start + end) / 2)) {
    const block = await core.get(index, wait);
    const found = sequenceOf(block);
    if (found === sequence) return block;
    if (found < sequence) start = index + 1;
    else end = index;
  }
  return null;
}

/**
 * @param {Buffer} block
 * @returns {number}
 */
function sequenceOf(block) {
  return JSON.parse(block.toString()).sequence;
}

/** Bounds the memory for a long run of expired events. */
const BATCH_MAX = 4096;
/** Each expired event takes a block on every keeper, and only the node attests their number. */
const EXPIRED_MAX = 10_000_000;
