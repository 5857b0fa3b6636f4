// A client for chat_api.mjs. As a program, it prints the message IDs of its calls: chat.mjs PORT
import { once } from "node:events";
import { request } from "node:http";

import { MARKUP } from "./user.mjs";

async function open(door) {
  const headers = { "connection": "upgrade", "upgrade": "websocket", "sec-websocket-version": "13", "sec-websocket-key": "dGhlIHNhbXBsZSBub25jZQ==" };
  return once(request({ ...door, path: "/chat", headers }).end(), "upgrade");
}

// Sends a masked message, and a frame with a reserved bit after the reply.
export async function chat(door) {
  const [response, socket] = await open(door);
  const text = Buffer.from(`${MARKUP}\u202e`), mask = [1, 2, 3, 4];
  socket.write(Buffer.from([0x81, 0x80 | text.length, ...mask, ...text.map((byte, at) => byte ^ mask[at % 4])]));
  await once(socket, "data");
  await once(socket.end(Buffer.from([0xc1, 0x00])), "close");
  return response.headers["cmtp-message-id"];
}

async function cut(door) {
  const [response, socket] = await open(door);
  socket.write("reset");
  // The door may reset this connection too.
  await new Promise(resolve => socket.on("error", resolve).on("close", resolve).on("end", resolve).resume());
  socket.destroy();
  return response.headers["cmtp-message-id"];
}

export async function upload(door) {
  const [response] = await once(request({ ...door, method: "PUT", path: "/file" }).end("uploaded ".repeat(30_000)), "response");
  await once(response.resume(), "end");
  return response.headers["cmtp-message-id"];
}

if (process.argv[1].endsWith("/chat.mjs")) {
  const door = { host: "127.0.0.1", port: process.argv[2] };
  console.log(await chat(door), await upload(door), await cut(door));
}
