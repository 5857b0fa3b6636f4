// The node that is mirrored.

import { setMaxListeners } from "node:events";
import fs from "node:fs/promises";
import path from "node:path";

import { Cmtp } from "./cmtp.js";
import { Exit, Fatal, describe, report } from "./failure.js";
import { keyListOf } from "./saved.js";

/**
 * The log that the node writes now. A node starts a new one when it is restored from a backup.
 * @typedef {object} CurrentLog
 * @property {number} number
 * @property {Buffer} keyList
 * @property {AbortSignal} replaced Aborted once the node is seen to write another log.
 */

export class Source {
  /** @type {Promise<CurrentLog> | undefined} */
  #pending;
  /** @type {number | undefined} */
  #number;
  #replaced = new AbortController();
  #scratch;

  /** @param {{ url: string, did: string, http: string, scratch: string }} options */
  constructor({ url, did, http, scratch }) {
    this.url = url;
    this.did = did;
    this.http = http;
    this.#scratch = scratch;
  }

  /**
   * Asks the node for its log. The number cannot be guessed, because it may be a time.
   * Concurrent callers share one request.
   */
  currentLog() {
    return (this.#pending ??= this.#requestLog().finally(() => (this.#pending = undefined)));
  }

  /**
   * Fetches a file of a log. Returns null if it does not exist.
   * @param {number} log
   * @param {string} name
   */
  async file(log, name) {
    const url = `${this.http}/log/${log}/${name}`;
    try {
      const signal = AbortSignal.timeout(TIMEOUT_MS);
      const response = await fetch(url, { signal, redirect: "error" });
      const body = /** @type {AsyncIterable<Uint8Array> | null} */ (/** @type {unknown} */ (response.body));
      const parts = [];
      let size = 0;
      for await (const part of body ?? []) {
        size += part.length;
        if (size > FILE_MAX) throw new Error(`more than ${FILE_MAX} bytes`);
        parts.push(part);
      }
      if (response.status === 404) return null;
      if (response.status !== 200) throw new Error(`status ${response.status}`);
      return Buffer.concat(parts);
    } catch (cause) {
      throw new Error(url, { cause });
    }
  }

  /** @returns {Promise<CurrentLog>} */
  async #requestLog() {
    const saved = path.join(this.#scratch, "checkpoint.cmtp");
    const call = new Cmtp(["call", `${this.url}/0xI:log:checkpoint:[]`, "--login", "--save", saved]);
    const { stdout, code } = await call.output();
    if (code === Exit.INVALID) throw new Untrusted(describe(await call.failure()));
    if (code !== 0) throw await call.failure();
    const origin = /^cmtp\/\w+\/(\d+)$/m.exec(stdout);
    if (!origin) throw new Fatal(Exit.USAGE, `${this.url} sent no checkpoint; mirror a node that has a log`);
    const [number, keyList] = [Number(origin[1]), keyListOf(await fs.readFile(saved))];
    if (number !== this.#number) {
      if (this.#number !== undefined) report(`the node was restored from a backup; following its log ${number}`);
      this.#replaced.abort();
      this.#replaced = new AbortController();
      setMaxListeners(0, this.#replaced.signal);
      this.#number = number;
    }
    return { number, keyList, replaced: this.#replaced.signal };
  }
}

/** The error for a node that fails the checks of `cmtp`, for example because its log has changed. */
export class Untrusted extends Error {}

const TIMEOUT_MS = 30_000;
/** Well above the 18 kB of an entry bundle, and above a checkpoint with 100 signatures. */
const FILE_MAX = 1 << 20;
