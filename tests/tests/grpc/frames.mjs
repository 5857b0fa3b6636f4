// An HTTP/2 server whose methods end their responses in unusual ways. It prints its address.
import { once } from "node:events";
import http2 from "node:http2";
import { setTimeout } from "node:timers/promises";

const { NGHTTP2_INTERNAL_ERROR, NGHTTP2_REFUSED_STREAM } = http2.constants;
const server = http2.createServer().listen(0, "127.0.0.1");
let wasRefused = false;

server.on("stream", async (stream, headers) => {
  const method = headers[":path"].split("/").pop();
  stream.on("error", () => {});
  if (method === "Stall") return;
  stream.resume();
  if (method === "Refused" || (method === "RefusedOnce" && !wasRefused)) {
    wasRefused = true;
    return stream.close(NGHTTP2_REFUSED_STREAM);
  }
  if (method === "Reset") return stream.close(NGHTTP2_INTERNAL_ERROR);
  const hasStatus = !method.endsWith("NoStatus");
  stream.respond({ "content-type": "application/grpc" }, { waitForTrailers: hasStatus });
  stream.on("wantTrailers", () => stream.sendTrailers({ "grpc-status": "0", "x-token": "secret" }));
  if (method === "Many") {
    for (let count = 0; count < 300_000; count++) await new Promise((done) => stream.write(Buffer.alloc(5), done));
  }
  stream.write(Buffer.alloc(method === "Large" ? 600_000 : 5));
  if (method.startsWith("Late")) await setTimeout(200);
  if (method === "LateReset") return stream.destroy(new Error("reset"));
  stream.end();
});
await once(server, "listening");
console.log(`127.0.0.1:${server.address().port}`);
