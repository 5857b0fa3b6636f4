// The copy of the node's transparency log in the drive.

import { createHash } from "node:crypto";
import fs from "node:fs/promises";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { audit } from "./audit.js";
import { putIfChanged } from "./catalog.js";
import { Exit, Fatal, describe, report } from "./failure.js";
import { Untrusted } from "./source.js";
import { addedTiles, parseCheckpoint, partialTiles, readTile } from "./tiles.js";

/** @import Hyperdrive from "hyperdrive" */
/** @import { Catalog } from "./catalog.js" */
/** @import { Source } from "./source.js" */
/** @import { ReadFile } from "./tiles.js" */
/** @typedef {{ number: number, keyList: Buffer }} Log */
/** @typedef {{ log: number, accepted: Buffer, conflicting: Buffer }} Conflict */

export class LogCopy {
  #source;
  #drive;
  #catalog;
  #data;
  #scratch;

  /** @param {{ source: Source, drive: Hyperdrive, catalog: Catalog, data: string, scratch: string }} options */
  constructor({ source, drive, catalog, data, scratch }) {
    this.#source = source;
    this.#drive = drive;
    this.#catalog = catalog;
    this.#data = data;
    this.#scratch = scratch;
  }

  /**
   * Copies new checkpoints until an error occurs.
   * @param {number} intervalMs
   */
  async follow(intervalMs) {
    for (;;) {
      const log = await this.#currentLog();
      const due = performance.now() + LOG_NUMBER_AGE_MAX_MS;
      do {
        const started = performance.now();
        const conflict = await this.#update(log);
        if (conflict) {
          // A restored node still serves its previous log, as it was in the backup.
          if ((await this.#currentLog()).number > log.number) break;
          throw await this.#stop(conflict);
        }
        // An audit reads the whole log. The pause grows with it, so audits take at most half of the time.
        await sleep(Math.max(intervalMs, performance.now() - started));
      } while (performance.now() < due && !log.replaced.aborted);
    }
  }

  /** Returns the node's log, or stops with what evidence there is if the node cannot be trusted. */
  async #currentLog() {
    const number = this.#catalog.contents.logs.at(-1) ?? 0;
    try {
      const log = await this.#source.currentLog();
      if (log.number >= number) return log;
      throw new Untrusted(`the node went back from log ${number} to log ${log.number}`);
    } catch (error) {
      if (!(error instanceof Untrusted)) throw error;
      const keyList = await this.#drive.get(`/log/${number}/key-list`);
      const conflict = keyList && (await this.#update({ number, keyList }).catch((it) => report(describe(it))));
      throw conflict ? await this.#stop(conflict) : new Fatal(Exit.INVALID, error.message);
    }
  }

  /**
   * Publishes the node's checkpoint if it extends the one in the drive.
   * @param {Log} log
   * @returns {Promise<Conflict | null>}
   */
  async #update({ number, keyList }) {
    /** @type {ReadFile} */
    const fromNode = (name) => this.#source.file(number, name);
    /** @type {ReadFile} */
    const fromDrive = (name) => this.#drive.get(`/log/${number}/${name}`);
    const [accepted, checkpoint] = await Promise.all([fromDrive("checkpoint"), fromNode("checkpoint")]);
    if (!checkpoint) throw new Error(`${this.#source.http} has no /log/${number}/checkpoint; check --http`);
    // A kill may have come between the first checkpoint and the catalog.
    if (accepted) await this.#catalog.addLog(number);
    if (accepted?.equals(checkpoint)) return null;
    const { log, size } = parseCheckpoint(checkpoint);
    if (log !== number) throw new Error(`/log/${number}/checkpoint belongs to log ${log}; check --http`);
    const known = accepted ? parseCheckpoint(accepted).size : 0;

    // Peers keep whatever enters the drive, so new tiles wait on disk until they are verified.
    const staging = new Staging(await fs.mkdtemp(path.join(this.#scratch, "tiles-")));
    try {
      for (const tile of addedTiles(known, size)) await staging.put(tile.name, await readTile(fromNode, tile));
      const candidate = { did: this.#source.did, keyList, checkpoint, scratch: this.#scratch };
      const read = staging.over(fromDrive);
      const mayExtend = size >= known && (await keepsPartialTiles({ read, fromDrive, known, size }));
      if (mayExtend && !(await audit({ ...candidate, read }))) {
        await this.#publish({ number, keyList }, { checkpoint, read, known, size });
        return null;
      }
      // Only a log that is sound in itself is evidence. Anything else may be damage in transit.
      const fault = await audit({ ...candidate, read: staging.over(fromNode) });
      if (fault || !accepted) throw new Error(`checkpoint ${size} was not copied: ${fault}`);
      return { log: number, accepted, conflicting: checkpoint };
    } finally {
      await staging.remove();
    }
  }

  /**
   * Writes the checkpoint after its tiles, so that every version of the drive can be audited.
   * @param {Log} log
   * @param {{ checkpoint: Buffer, read: ReadFile, known: number, size: number }} growth
   */
  async #publish({ number, keyList }, { checkpoint, read, known, size }) {
    const [drive, folder] = [this.#drive, `/log/${number}`];
    for (const tile of addedTiles(known, size)) {
      await putIfChanged(drive, `${folder}/${tile.name}`, await readTile(read, tile));
      if (tile.name !== tile.fullName) continue;
      for await (const { key, value } of drive.list(`${folder}/${tile.name}.p`)) {
        await drive.del(key);
        if (value.blob) await (await drive.getBlobs()).clear(value.blob);
      }
    }
    await putIfChanged(drive, `${folder}/key-list`, keyList);
    await drive.put(`${folder}/checkpoint`, checkpoint);
    await this.#catalog.addLog(number);
  }

  /**
   * Stores both checkpoints, on disk and in the drive, and returns the error that stops the mirror.
   * @param {Conflict} conflict
   */
  async #stop({ log, accepted, conflicting }) {
    const id = createHash("sha256").update(accepted).update(conflicting).digest("hex").slice(0, 16);
    const folder = `/evidence/${log}-${id}`;
    const directory = path.join(this.#data, folder);
    await fs.mkdir(directory, { recursive: true });
    for (const [name, checkpoint] of Object.entries({ accepted, conflicting })) {
      await fs.writeFile(path.join(directory, name), checkpoint, { flush: true });
      await putIfChanged(this.#drive, `${folder}/${name}`, checkpoint);
    }
    const [before, now] = [accepted, conflicting].map((it) => parseCheckpoint(it).size);
    return new Fatal(
      Exit.INVALID,
      `log ${log} conflicts with the mirrored copy: its tree of ${now} entries does not extend the mirrored one of ${before}. ` +
        `Both checkpoints are in ${directory}; show them to the node's operator`,
    );
  }
}

/** A directory of tiles that are not verified yet. */
class Staging {
  #directory;
  /** @type {Map<string, string>} */
  #files = new Map();

  /** @param {string} directory */
  constructor(directory) {
    this.#directory = directory;
  }

  /**
   * @param {string} name
   * @param {Buffer} content
   */
  async put(name, content) {
    const file = path.join(this.#directory, String(this.#files.size));
    await fs.writeFile(file, content);
    this.#files.set(name, file);
  }

  /**
   * Returns a reader of these tiles, which takes all others from `read`.
   * @param {ReadFile} read
   * @returns {ReadFile}
   */
  over(read) {
    return (name) => {
      const file = this.#files.get(name);
      return file ? fs.readFile(file) : read(name);
    };
  }

  remove() {
    return fs.rm(this.#directory, { recursive: true });
  }
}

/**
 * Whether each partial tile in the drive is the start of its successor. The audit covers the full
 * tiles, because it reads those from the drive.
 * @param {{ read: ReadFile, fromDrive: ReadFile, known: number, size: number }} growth
 */
async function keepsPartialTiles({ read, fromDrive, known, size }) {
  const partial = new Map([...partialTiles(known)].map((tile) => [tile.fullName, tile]));
  for (const tile of addedTiles(known, size)) {
    const before = partial.get(tile.fullName);
    if (!before) continue;
    const start = (await readTile(read, tile)).subarray(0, before.bytes);
    if (!start.equals(await readTile(fromDrive, before))) return false;
  }
  return true;
}

/** Each request for the log's number adds an entry to that log, so the mirror rarely sends one. */
const LOG_NUMBER_AGE_MAX_MS = 60_000;
