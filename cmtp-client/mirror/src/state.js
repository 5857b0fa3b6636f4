// The copy of a State prefix in a Hyperbee. It maps each target to the node's signed response to a read.

import Hyperbee from "hyperbee";

import { BLOCK_MAX } from "./catalog.js";
import { Cmtp } from "./cmtp.js";
import { report } from "./failure.js";
import { Reader } from "./reader.js";

/** @import Hypercore from "hypercore" */
/** @typedef {{ type: "put" | "delete", target: string, version: number } | { type: "caught-up" }} Update */

/**
 * Copies the values at and below a prefix until an error occurs, or until the signal aborts.
 * @param {{ url: string, name: string, core: Hypercore, scratch: string, signal: AbortSignal }} prefix
 */
export async function followState({ url, name, core, scratch, signal }) {
  const reader = await Reader.open({ url, prefix: name, scratch, signal });
  try {
    const values = new Values(core, reader);
    // The keys that the watch does not list were deleted while the mirror was not watching.
    const unlisted = await values.targets();
    const watch = new Cmtp(["watch", `${url}/0xS:${name}`, "--keys-only", "--json", "--login"], { signal });
    for await (const lines of watch.lines()) {
      for (const line of lines) {
        /** @type {Update} */
        const update = JSON.parse(line);
        if (update.type === "caught-up") {
          for (const target of unlisted) await values.remove(target);
          unlisted.clear();
          continue;
        }
        unlisted.delete(update.target);
        // A read returns the latest version, so the copy may be ahead of the watch.
        const copied = await values.version(update.target);
        if (update.type === "put" && copied < update.version) await values.copy(update.target);
        if (update.type === "delete" && copied <= update.version) await values.remove(update.target);
      }
    }
  } finally {
    reader.close();
  }
}

/**
 * The copied values. Their versions are in the core's user data, which peers do not get. A version
 * is recorded only while its value is in the tree, so a kill can at worst cause another read.
 */
class Values {
  #tree;
  #reader;

  /**
   * @param {Hypercore} core
   * @param {Reader} reader
   */
  constructor(core, reader) {
    this.#tree = new Hyperbee(core, { keyEncoding: "utf-8" });
    this.#reader = reader;
  }

  async targets() {
    /** @type {Set<string>} */
    const targets = new Set();
    for await (const { key } of this.#tree.createReadStream()) targets.add(key);
    return targets;
  }

  /**
   * Returns the copied version, or 0.
   * @param {string} target
   */
  async version(target) {
    return Number((await this.#tree.core.getUserData(target))?.toString() ?? 0);
  }

  /** @param {string} target */
  async copy(target) {
    const value = await this.#reader.read(target);
    if (!value) return this.remove(target);
    if (value.saved.length > BLOCK_MAX) {
      report(`${target} is not mirrored, because its response has more than ${BLOCK_MAX} bytes`);
      return this.remove(target);
    }
    await this.#tree.put(target, value.saved);
    await this.#tree.core.setUserData(target, Buffer.from(String(value.version)));
  }

  /** @param {string} target */
  async remove(target) {
    await this.#tree.core.setUserData(target, null);
    await this.#tree.del(target);
  }
}
