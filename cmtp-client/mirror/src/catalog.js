// The file /cores.json in the drive, which leads a peer from the drive's key to everything else.

import { Exit, Fatal } from "./failure.js";

/** @import Corestore from "corestore" */
/** @import Hyperdrive from "hyperdrive" */

/**
 * @typedef {object} CoreName
 * @property {"channel" | "state"} type
 * @property {string} name The channel or the prefix.
 * @property {number} log A restored node may lack events and versions, so each log has its own cores.
 */

/**
 * @typedef {object} Contents
 * @property {string} node The node's DID.
 * @property {number[]} logs The logs that have a checkpoint in the drive, oldest first.
 * @property {(CoreName & { key: string })[]} cores
 */

/** The writer of the catalog. */
export class Catalog {
  #store;
  #drive;
  #written = Promise.resolve();

  /**
   * @param {Corestore} store
   * @param {Hyperdrive} drive
   * @param {Contents} contents
   */
  constructor(store, drive, contents) {
    this.#store = store;
    this.#drive = drive;
    this.contents = contents;
  }

  /**
   * @param {Corestore} store
   * @param {Hyperdrive} drive
   * @param {string} node
   */
  static async open(store, drive, node) {
    const contents = (await readCatalog(drive)) ?? { node, logs: [], cores: [] };
    if (contents.node !== node) {
      throw new Fatal(Exit.USAGE, `--data holds a mirror of ${contents.node}, not of ${node}; use another directory`);
    }
    const catalog = new Catalog(store, drive, contents);
    await catalog.#write();
    return catalog;
  }

  /** @param {number} log */
  async addLog(log) {
    if (this.contents.logs.includes(log)) return;
    this.contents.logs.push(log);
    await this.#write();
  }

  /**
   * Opens a core, and lists it. The caller closes it.
   * @param {CoreName} name
   */
  async openCore({ type, name, log }) {
    const core = this.#store.get({ name: `${type} ${log} ${name}` });
    await core.ready();
    const key = core.key.toString("hex");
    if (!this.contents.cores.some((listed) => listed.key === key)) {
      this.contents.cores.push({ type, name, log, key });
    }
    await this.#write();
    return core;
  }

  /** Writes take turns, so that an older text cannot replace a newer one. */
  #write() {
    const write = () => putIfChanged(this.#drive, PATH, Buffer.from(`${JSON.stringify(this.contents, null, 2)}\n`));
    return (this.#written = this.#written.then(write, write));
  }
}

/**
 * @param {Hyperdrive} drive
 * @returns {Promise<Contents | null>}
 */
export async function readCatalog(drive) {
  const bytes = await drive.get(PATH);
  return bytes && JSON.parse(bytes.toString());
}

/**
 * Writes a file, unless that would only add a version to the drive.
 * @param {Hyperdrive} drive
 * @param {string} path
 * @param {Buffer} content
 */
export async function putIfChanged(drive, path, content) {
  if (!(await drive.get(path))?.equals(content)) await drive.put(path, content);
}

/** Maximum bytes of a value or an event. Hypercore rejects a block above 15 MiB, and a Hyperbee adds its index. */
export const BLOCK_MAX = 14 << 20;
const PATH = "/cores.json";
