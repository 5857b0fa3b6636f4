// A node with its console in front of an API for orders, started as in the README.
import { execFile, execFileSync, spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { request } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { gzipSync } from "node:zlib";

// `programs` has cmtp and cmtpd. `environment` is for the node alone. In `config`, UPSTREAM is the API's URL.
export async function startScene(programs, { port, consolePort, config = "", environment = {} }) {
  const folder = mkdtempSync(join(tmpdir(), "console-")), file = name => join(folder, name);
  const api = createServer(respond).on("upgrade", stream).listen(0, "127.0.0.1").unref();
  await once(api, "listening");
  const upstream = `http://127.0.0.1:${api.address().port}`;
  writeFileSync(file("cmtpd.toml"), config.replaceAll("UPSTREAM", upstream));
  // Without a PATH, `cmtpd console` finds no browser.
  const env = { CMTPD_DATA: file("data"), CMTP_HOME: file("home"), PATH: "" };
  const flags = ["--config", file("cmtpd.toml"), "--listen", "127.0.0.1:0", "--api", `orders=${upstream}`,
    "--https", `orders=localhost:${port}`, "--console", `127.0.0.1:${consolePort}`];
  const node = spawn(join(programs, "cmtpd"), ["serve", ...flags], { env: { ...env, ...environment }, stdio: ["ignore", "pipe", "inherit"] });
  process.on("exit", () => {
    node.kill("SIGKILL");
    rmSync(folder, { recursive: true, force: true, maxRetries: 9 });
  });
  const [line] = await Promise.race([once(createInterface(node.stdout), "line"), once(node, "exit").then(() => Promise.reject(Error("the node has exited")))]);
  const run = program => (...words) => execFileSync(join(programs, program), words, { env, encoding: "utf8", stdio: "pipe" }).trim();
  const ca = readFileSync(file("data/certificates/localhost.pem"));
  const [address] = /127\.0\.0\.1:\d+/.exec(line);
  // Returns the headers of the response.
  const send = (key, method, path, headers, body) => new Promise((resolve, reject) => {
    const options = { host: "127.0.0.1", servername: "localhost", port, method, path, ca, headers: { host: `localhost:${port}`, authorization: `Bearer ${key}`, ...headers } };
    request(options, response => response.resume().on("end", () => resolve(response.headers)))
      .on("upgrade", (response, socket) => socket.resume().on("end", () => socket.end()).on("close", () => resolve(response.headers))).on("error", reject).end(body);
  });
  return {
    file,
    cmtp: run("cmtp"),
    cmtpd: run("cmtpd"),
    // It must not block this process, which is also the API.
    callNatively: (target, ...options) => promisify(execFile)(join(programs, "cmtp"), ["call", `cmtp://${address}/${target}`, "--login", ...options], { env }),
    send,
    call: (key, method, path, body, host = "localhost") => send(key, method, path,
      { host: `${host}:${port}`, "accept-encoding": "gzip", ...(body && { "content-type": "application/json" }) }, body && JSON.stringify(body)),
  };
}

// A WebSocket on which the API sends 300 messages, and closes.
function stream(request, socket) {
  const accept = createHash("sha1").update(`${request.headers["sec-websocket-key"]}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest("base64");
  socket.write(`HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: ${accept}\r\n\r\n`);
  const frame = (opcode, bytes) => Buffer.concat([Buffer.from([0x80 | opcode, bytes.length]), bytes]);
  const messages = Array.from({ length: 300 }, (_, at) => frame(1, Buffer.from(JSON.stringify({ event: "shipped", order: `WS-${1000 + at}` }))));
  socket.on("error", () => {}).resume().end(Buffer.concat([...messages, frame(8, Buffer.from([3, 232]))]));
}

export const UPGRADE = { connection: "upgrade", upgrade: "websocket", "sec-websocket-version": "13", "sec-websocket-key": "dGhlIHNhbXBsZSBub25jZQ==" };
export const PDF = Buffer.from("%PDF-1.7\n%\xe2\xe3\0\n1 0 obj\n<< /Type /Catalog >>\nendobj\n", "latin1");

const EVENTS = {
  "/v1/chat/completions": ["Let me ", "search."].map(content => ({ choices: [{ index: 0, delta: { content } }] })),
  "/mcp": [{ jsonrpc: "2.0", id: 1, result: { content: [{ type: "text", text: "Order 7 has shipped." }] } }],
};

async function respond(request, response) {
  const bytes = Buffer.concat(await request.toArray()), body = bytes.toString();
  if (request.url === "/drop") return request.socket.destroy();
  if (request.url.endsWith(".pdf")) return response.writeHead(200, { "content-type": "application/pdf" }).end(PDF);
  if (request.url.startsWith("/echo")) return response.writeHead(200, { "content-type": request.headers["content-type"] }).end(bytes);
  if (request.url in EVENTS) {
    response.writeHead(200, { "content-type": "text/event-stream" });
    return response.end(EVENTS[request.url].map(it => `data: ${JSON.stringify(it)}\n\n`).join(""));
  }
  const id = Number(/\/(\d+)/.exec(request.url.slice(3))?.[1] ?? 4711);
  const [status, content] = request.url.includes("refunds") ? [409, { error: "already_refunded", order: id }]
    : request.url.includes("shipments") ? [503, { error: "carrier_unavailable" }]
    : id === 404 ? [404, { error: "not_found" }]
    : request.method === "POST" ? [201, { id, status: "accepted", ...JSON.parse(body || "{}") }]
    : [200, { id, status: "shipped" }];
  response.writeHead(status, { "content-type": "application/json", "content-encoding": "gzip" });
  // As Python does, it escapes letters outside ASCII.
  response.end(gzipSync(JSON.stringify(content).replaceAll("ü", "\\u00fc")));
}
