// The package ws: ws_client.mjs URL
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { on, once } from "node:events";
import { createRequire } from "node:module";

const WebSocket = createRequire(import.meta.url)("ws");

const key = process.env.API_KEY;
const headers = key ? { authorization: `Bearer ${key}` } : {};
setTimeout(() => assert.fail("a call hangs"), 120_000).unref();

async function connect(path) {
  const socket = new WebSocket(process.argv[2].replace("http", "ws") + path, ["other", "chat"], { headers });
  const messages = on(socket, "message");
  const receive = async () => (await messages.next()).value;
  console.log(String((await receive())[0]), socket.protocol);
  return { socket, receive };
}

async function printClose(socket) {
  console.log("closed:", ...(await once(socket, "close")).map(String));
}

const { socket, receive } = await connect("/room?name=a%20b");
for (const message of ["", "grüße 😈", Buffer.from([0, 255]), randomBytes(5_000_000)]) {
  socket.send(message);
  assert.deepEqual(await receive(), [Buffer.from(message), typeof message !== "string"]);
}
socket.send("in two ", { fin: false });
socket.ping("between them");
socket.send("fragments");
console.log(String(await once(socket, "pong")), String((await receive())[0]));
socket.close(4000, "done");
await printClose(socket);

for (const ending of ["leave", "vanish"]) {
  const { socket } = await connect(`/${ending}`);
  socket.send(ending);
  await printClose(socket);
}
