// The API of waits.py, with and without TLS:  upstream.mjs PORT TLS-PORT CERTIFICATE KEY

import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { setImmediate } from "node:timers/promises";

const [port, tlsPort, cert, key] = process.argv.slice(2);
const BYTES = randomBytes(15_000_000);

async function respond(request, response) {
  const [, job, size] = request.url.split("/");
  const body = [];
  for await (const chunk of request) body.push(chunk);
  const types = { events: "text/event-stream", echo: "application/json" };
  response.setHeader("content-type", types[job] ?? "application/octet-stream");
  if (job === "bytes") return response.end(BYTES.subarray(0, Number(size)));
  if (job === "echo") return response.end(Buffer.concat(body));
  if (job === "count") return response.end(String(body.reduce((sum, chunk) => sum + chunk.length, 0)));
  for (let number = 0; number < Number(size); number++) {
    response.write(`data: item ${number}\n\n`);
    await setImmediate();
  }
  response.end();
}

// A client may be killed during an upload.
const serve = (request, response) => respond(request, response).catch(() => response.destroy());
http.createServer(serve).listen(Number(port), "127.0.0.1");
https.createServer({ cert: readFileSync(cert), key: readFileSync(key) }, serve).listen(Number(tlsPort), "0.0.0.0");
