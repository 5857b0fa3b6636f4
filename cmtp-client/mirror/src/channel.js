// The copy of a channel in a Hypercore. Block n is event n + 1, so the core's length is the position.

import { BLOCK_MAX } from "./catalog.js";
import { Cmtp } from "./cmtp.js";
import { report } from "./failure.js";

/** @import Hypercore from "hypercore" */

/**
 * Appends a channel's events until an error occurs, or until the signal aborts.
 * @param {{ url: string, name: string, core: Hypercore, signal: AbortSignal }} channel
 */
export async function followChannel({ url, name, core, signal }) {
  const args = ["sub", `${url}/0xE:${name}`, "--from", String(core.length + 1), "--json", "--login"];
  for await (const lines of new Cmtp(args, { signal }).lines()) {
    /** @type {Buffer[]} */
    const blocks = [];
    const next = () => core.length + blocks.length + 1;
    for (const line of lines) {
      /** @type {{ sequence: number }} */
      const { sequence } = JSON.parse(line);
      if (!(sequence >= next())) throw new Error(`expected event ${next()}, but got ${sequence}`);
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

/** Bounds the memory for a long run of expired events. */
const BATCH_MAX = 4096;
/** Each expired event takes a block on every keeper, and only the node attests their number. */
const EXPIRED_MAX = 10_000_000;
