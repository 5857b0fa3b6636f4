// The service of the duplex benchmarks: duplex_service.mjs PORT
// It echoes WebSocket messages, and responds to an upload with its length. At /sha256 it adds the digest.
import { createHash } from "node:crypto";
import { createServer } from "node:http";
import { createRequire } from "node:module";

// Only require() finds packages through NODE_PATH.
const { WebSocketServer } = createRequire(import.meta.url)("ws");

const server = createServer({ requestTimeout: 0 }, (request, response) => {
  const hash = request.url === "/sha256" ? createHash("sha256") : null;
  let length = 0;
  request.on("data", chunk => {
    length += chunk.length;
    hash?.update(chunk);
  });
  request.on("end", () => response.end(hash ? `${length} ${hash.digest("hex")}` : `${length}`));
});
new WebSocketServer({ server }).on("connection", socket => {
  socket.on("message", (data, binary) => socket.send(data, { binary }));
  socket.on("error", error => console.error(error.message));
});
server.listen(Number(process.argv[2]), "127.0.0.1");
