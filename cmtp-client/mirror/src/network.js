// Connections to peers.

import { once } from "node:events";
import net from "node:net";
import { Duplex, PassThrough } from "node:stream";
import { pipeline } from "node:stream/promises";
import { callbackify } from "node:util";

import { Exit, Fatal, describe, retry } from "./failure.js";

/** @import Corestore from "corestore" */
/** @import { Connection } from "hyperswarm" */
/** @typedef {{ host: string, port: number }} Address */
/** @typedef {{ listen: Address, peers: Address[], swarm: boolean }} NetworkOptions */

/**
 * Replicates a store with every peer that connects or is named. Returns the listening address.
 * @param {Corestore} store
 * @param {Buffer} topic The drive's discovery key.
 * @param {NetworkOptions} options
 * @param {() => Promise<void>} [beforeSend] Bytes for a peer wait for a call of it.
 */
export async function joinPeers(store, topic, options, beforeSend) {
  if (options.swarm) await joinSwarm(store, topic, beforeSend);
  // Peers that call may leave at any time, so their errors are not reported.
  const server = net.createServer((socket) => replicate(socket, store.replicate(false), beforeSend).catch(() => {}));
  server.maxConnections = CONNECTIONS_MAX;
  const address = await listen(server, options.listen);
  for (const peer of options.peers) {
    retry(`peer ${format(peer)}`, () => replicate(net.connect(peer), store.replicate(true), beforeSend));
  }
  return address;
}

/**
 * Starts a server, and returns its address.
 * @param {net.Server} server
 * @param {Address} address
 */
export async function listen(server, address) {
  try {
    await once(server.listen(address), "listening");
  } catch (error) {
    throw new Fatal(Exit.USAGE, `cannot listen on ${format(address)}: ${describe(error)}; choose another address`);
  }
  const bound = /** @type {net.AddressInfo} */ (server.address());
  return format({ host: bound.address, port: bound.port });
}

/**
 * @param {net.Socket} socket
 * @param {Duplex} stream
 * @param {() => Promise<void>} [beforeSend]
 */
function replicate(socket, stream, beforeSend) {
  socket.setNoDelay();
  // A socket's own timeout would count the keep-alives that this side sends.
  const silence = setTimeout(() => socket.destroy(new Error("the peer is silent")), SILENCE_MAX_MS);
  /** @param {AsyncIterable<Buffer>} batches */
  async function* send(batches) {
    for await (const batch of batches) {
      await beforeSend?.();
      yield batch;
    }
  }
  const replicated = pipeline(socket, stream, new PassThrough({ highWaterMark: BATCH_BYTES }), send, socket);
  socket.on("data", () => silence.refresh());
  return replicated.finally(() => {
    clearTimeout(silence);
    stream.destroy();
  });
}

/**
 * @param {Corestore} store
 * @param {Buffer} topic
 * @param {() => Promise<void>} [beforeSend]
 */
async function joinSwarm(store, topic, beforeSend) {
  const { default: Hyperswarm } = await import("hyperswarm").catch(() => {
    throw new Fatal(
      Exit.USAGE,
      "--swarm needs the package hyperswarm; in the directory of cmtp-mirror, run: " +
        "npm install --no-save --ignore-scripts hyperswarm@4",
    );
  });
  new Hyperswarm()
    .on("connection", (connection) => store.replicate(beforeSend ? delayWrites(connection, beforeSend) : connection))
    .join(topic);
}

/**
 * Wraps an open connection of a swarm, so that messages wait for a call of `beforeSend`. Hyperswarm owns the socket, so
 * they must wait before their encryption.
 * @param {Connection} connection
 * @param {() => Promise<void>} beforeSend
 */
function delayWrites(connection, beforeSend) {
  /** @param {{ chunk: Buffer }[]} messages */
  async function send(messages) {
    await beforeSend();
    for (const { chunk } of messages) {
      if (!connection.write(chunk)) await once(connection, "drain");
    }
  }
  const stream = new Duplex({
    readableObjectMode: true,
    writableHighWaterMark: BATCH_BYTES,
    read: () => connection.resume(),
    writev: callbackify(send),
  });
  connection.on("data", (message) => stream.push(message) || connection.pause());
  connection.on("end", () => stream.destroy()).on("error", () => {}).on("close", () => stream.destroy());
  stream.on("close", () => connection.destroy());
  connection.setKeepAlive(KEEP_ALIVE_MS);
  // Hypercore binds its messages to the connection's handshake.
  const { opened, isInitiator, handshakeHash, remotePublicKey, rawStream, keepAlive } = connection;
  const handshake = { opened, isInitiator, handshakeHash, remotePublicKey };
  return Object.assign(stream, handshake, { rawStream, keepAlive, noiseStream: stream, userData: null });
}

/** @param {Address} address */
function format({ host, port }) {
  return net.isIPv6(host) ? `[${host}]:${port}` : `${host}:${port}`;
}

/** The messages that gather during one sync share the next. */
const BATCH_BYTES = 256 << 10;
const CONNECTIONS_MAX = 256;
/** Hypercore's own interval. */
const KEEP_ALIVE_MS = 5000;
const SILENCE_MAX_MS = 60_000;
