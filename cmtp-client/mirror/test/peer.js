// A peer that uses only Holepunch's packages, and knows only a key and an address.

import fs from "node:fs";
import net from "node:net";
import { pipeline } from "node:stream";

import Corestore from "corestore";
import Hyperbee from "hyperbee";
import Hyperdrive from "hyperdrive";

export class Peer {
  received = 0;
  /** The cores for which a writer has signed two histories. */
  conflicts = [];
  cores = [];
  #world;

  static async open(world, { key, listen }) {
    const peer = new Peer();
    peer.#world = world;
    peer.store = new Corestore(fs.mkdtempSync(world.path("peer")));
    peer.drive = new Hyperdrive(peer.store, Buffer.from(key, "hex"));
    await peer.drive.ready();
    world.cleanups.push(() => peer.store.close());
    peer.connect(listen);
    await world.until(() => peer.drive.version > 1);
    peer.#track(peer.drive.core);
    peer.#track((await peer.drive.getBlobs()).core);
    return peer;
  }

  connect(address) {
    const socket = net.connect(Number(address.split(":")[1]), "127.0.0.1");
    pipeline(socket, this.store.replicate(true), socket, () => {});
    socket.on("data", (part) => (this.received += part.length));
  }

  file(path) {
    return this.drive.get(path, WAIT);
  }

  async catalog() {
    return JSON.parse(await this.file("/cores.json"));
  }

  async hasLog({ log, size }) {
    return covers(await this.file(`/log/${log}/checkpoint`), size);
  }

  async channel(name, log = 0) {
    return this.#core({ type: "channel", name, log });
  }

  async state(name, log = 0) {
    const tree = new Hyperbee(await this.#core({ type: "state", name, log }), { keyEncoding: "utf-8" });
    return { tree, get: async (target) => (await tree.get(target, WAIT))?.value };
  }

  async #core({ type, name, log }) {
    const matches = (it) => it.type === type && it.name === name && it.log === log;
    const { key } = await this.#world.until(async () => (await this.catalog()).cores.find(matches));
    const core = this.store.get({ key: Buffer.from(key, "hex"), ...WAIT });
    await core.ready();
    return this.#track(core);
  }

  #track(core) {
    this.cores.push(core.on("conflict", () => this.conflicts.push(core.id)));
    return core;
  }
}

/** Whether a checkpoint has at least this many entries. */
export function covers(checkpoint, size) {
  return Number(String(checkpoint).split("\n")[1]) >= size;
}

export async function blocksOf(core) {
  return Promise.all(Array.from({ length: core.length }, async (_, index) => String(await core.get(index))));
}

const WAIT = { timeout: 120_000 };
