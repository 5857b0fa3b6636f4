// Two Socket.IO clients, of which one upgrades from long polling: socket_io_client.mjs URL
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { createRequire } from "node:module";

const { io } = createRequire(import.meta.url)("socket.io-client");

const key = process.env.API_KEY;
const extraHeaders = key ? { authorization: `Bearer ${key}` } : {};
const next = (emitter, event) => new Promise(resolve => emitter.once(event, (...values) => resolve(values)));
setTimeout(() => assert.fail("a call hangs"), 120_000).unref();

async function join(name, transports) {
  const socket = io(process.argv[2], { auth: { name }, transports, extraHeaders, forceNew: true, reconnection: false });
  socket.on("connect_error", assert.ifError);
  socket.io.engine.on("upgradeError", assert.ifError);
  const upgraded = transports.includes("polling") && next(socket.io.engine, "upgrade");
  console.log("welcome", ...await next(socket, "welcome"));
  await upgraded;
  const value = { text: "grüße 😈", bytes: randomBytes(500_000) };
  assert.deepEqual(await socket.emitWithAck("echo", value), value);
  console.log(socket.io.engine.transport.name);
  return socket;
}

const ada = await join("ada", ["polling", "websocket"]);
const bob = await join("bob", ["websocket"]);
for (const [speaker, listener] of [[ada, bob], [bob, ada]]) {
  speaker.emit("say", "hello");
  console.log(...await next(listener, "said"));
}
ada.emit("leave");
console.log((await next(ada, "disconnect"))[0]);
bob.disconnect();
