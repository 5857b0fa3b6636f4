// The command `keep`: a peer that stores a whole mirror, and serves it over HTTP.

import { once } from "node:events";

import Hyperbee from "hyperbee";
import Hyperdrive from "hyperdrive";

import { readCatalog } from "./catalog.js";
import { findEvent } from "./channel.js";
import { retry } from "./failure.js";
import { fileServer } from "./http.js";
import { joinPeers, listen } from "./network.js";

/** @import Corestore from "corestore" */
/** @import Hypercore from "hypercore" */
/** @import { Entry } from "hyperdrive" */
/** @import { CoreName } from "./catalog.js" */
/** @import { KeepOptions } from "./options.js" */

/**
 * @param {Corestore} store
 * @param {KeepOptions} options
 * @param {(facts: Record<string, string>) => void} announce
 */
export async function keep(store, options, announce) {
  const drive = new Hyperdrive(store, options.key);
  await drive.ready();
  const replica = new Replica(store, drive);
  await replica.open();
  const peers = await joinPeers(store, drive.core.discoveryKey, options.network);
  const http = await listen(fileServer((path) => replica.read(path)), options.httpListen);
  announce({ key: options.key.toString("hex"), listen: peers, http: `http://${http}` });
  await retry("download", () => replica.follow());
}

class Replica {
  #store;
  #drive;
  /** The newest version of the drive whose files are all stored here. Version 1 is the empty drive. */
  #complete = 1;
  /** @type {Map<string, CoreName & { core: Hypercore, tree?: Hyperbee }>} */
  #cores = new Map();

  /**
   * @param {Corestore} store
   * @param {Hyperdrive} drive
   */
  constructor(store, drive) {
    this.#store = store;
    this.#drive = drive;
  }

  async open() {
    this.#drive.core.download(EVERYTHING);
    this.#complete = Number((await this.#drive.core.getUserData(COMPLETE))?.toString() ?? 1);
    if (this.#complete > 1) await this.#openCores();
  }

  /** Downloads each new version of the drive, until a file is unavailable. */
  async follow() {
    for (;;) {
      while (this.#drive.version <= this.#complete) await once(this.#drive.core, "append");
      const version = this.#drive.version;
      const removed = await this.#at(version, (drive) => download(drive, this.#complete));
      await this.#drive.core.setUserData(COMPLETE, Buffer.from(String(version)));
      this.#complete = version;
      await this.#openCores();
      for (const blob of removed) await (await this.#drive.getBlobs()).clear(blob);
    }
  }

  /**
   * Returns a value, an event or a file of the drive.
   * @param {string} path
   */
  async read(path) {
    if (this.#complete === 1) throw new Error("no peer has sent the mirror yet; check the key and --peer");
    const decoded = decodeURIComponent(path);
    const target = /^\/state\/(.+)$/s.exec(decoded)?.[1];
    if (target) {
      const { tree } = this.#find("state", (name) => `${target}:`.startsWith(`0xS:${name}:`)) ?? {};
      return (await tree?.get(target, WAIT))?.value ?? null;
    }
    const event = /^\/channel\/(.+)\/([1-9]\d*)$/s.exec(decoded);
    if (event) {
      const { core } = this.#find("channel", (name) => name === event[1]) ?? {};
      return core ? findEvent(core, Number(event[2]), WAIT) : null;
    }
    return /^(\/\w[\w.-]*)+$/.test(path) ? this.#at(this.#complete, (drive) => drive.get(path, WAIT)) : null;
  }

  /**
   * Returns the matching core that was listed last, and so belongs to the newest log.
   * @param {CoreName["type"]} type
   * @param {(name: string) => boolean} matches
   */
  #find(type, matches) {
    return [...this.#cores.values()].findLast((it) => it.type === type && matches(it.name));
  }

  async #openCores() {
    const catalog = await this.#at(this.#complete, readCatalog);
    // Readers get all cores at once. With only the first ones, they would read an earlier log's.
    const cores = new Map(this.#cores);
    for (const { key, ...name } of catalog?.cores ?? []) {
      if (cores.has(key)) continue;
      const core = this.#store.get({ key: Buffer.from(key, "hex") });
      await core.ready();
      core.download(EVERYTHING);
      const tree = name.type === "state" ? new Hyperbee(core, { keyEncoding: "utf-8" }) : undefined;
      cores.set(key, { ...name, core, tree });
    }
    this.#cores = cores;
  }

  /**
   * @template T
   * @param {number} version
   * @param {(drive: Hyperdrive) => Promise<T>} use
   */
  async #at(version, use) {
    const drive = this.#drive.checkout(version);
    try {
      return await use(drive);
    } finally {
      await drive.close();
    }
  }
}

/**
 * Downloads the files that have changed since a version, and returns the blobs of the deleted ones.
 * @param {Hyperdrive} drive
 * @param {number} since
 */
async function download(drive, since) {
  /** @type {Entry[]} */
  const changed = [];
  const removed = [];
  const flush = () => Promise.all(changed.splice(0).map((entry) => drive.get(entry, WAIT)));
  for await (const { left, right } of drive.diff(since, "/")) {
    if (left) changed.push(left);
    else if (right) removed.push(right);
    if (changed.length >= DOWNLOADS_MAX) await flush();
  }
  await flush();
  return removed.flatMap((entry) => entry.value.blob ?? []);
}

const EVERYTHING = { start: 0, end: -1 };
/** A partial tile may be cleared everywhere before it arrives, so no read waits indefinitely. */
const WAIT = { timeout: 10_000 };
const DOWNLOADS_MAX = 32;
/** The name of the user data that holds the complete version. */
const COMPLETE = "cmtp-mirror/complete";
