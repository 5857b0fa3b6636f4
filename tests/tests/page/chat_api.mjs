// An API that responds to a WebSocket's first bytes with a message and a Close frame, and to an upload with "stored".
// It resets a WebSocket that sends "reset".
import { createHash } from "node:crypto";
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";

const server = createServer((request, response) => buffer(request).then(() => response.end("stored")));
server.on("upgrade", ({ headers }, socket) => {
  const accept = createHash("sha1").update(`${headers["sec-websocket-key"]}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest("base64");
  socket.write(`HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: ${accept}\r\n\r\n`);
  const reply = "\x81\x0c<b>reply</b>\x88\x02\x03\xe8";
  socket.once("data", data => (String(data) === "reset" ? socket.resetAndDestroy() : socket.write(reply, "latin1")));
  socket.on("end", () => socket.end());
});
server.listen(0, "127.0.0.1", () => console.log(`port ${server.address().port}`));
