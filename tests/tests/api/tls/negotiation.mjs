// HTTPS servers, one for each KIND, which print their ports in one line: negotiation.mjs CERTIFICATE KEY KIND...
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import http2 from "node:http2";
import https from "node:https";
import net from "node:net";
import tls from "node:tls";

const [cert, key] = process.argv.slice(2, 4).map((file) => readFileSync(file));
const { NGHTTP2_HTTP_1_1_REQUIRED, NGHTTP2_REFUSED_STREAM } = http2.constants;
const [HEADERS, RST_STREAM, SETTINGS, GOAWAY] = [1, 3, 4, 7];
const PREFACE_LENGTH = 24;

// Responds with the version of HTTP. Requests for `/pair` wait until there are two.
function handler() {
  const waiting = [];
  let runs = 0;
  return (request, response) => {
    if (request.url === "/counted") runs += 1;
    const respond = () => {
      const host = request.headers[":authority"] ?? request.headers.host;
      const cookie = request.headers.cookie ?? "none";
      const seen = { "x-runs": runs, "x-port": request.socket.remotePort, "x-host": host, "x-crumbs": cookie };
      response.writeHead(200, { ...seen, "content-length": 3 }).end(request.httpVersion);
    };
    request.resume().on("end", () => {
      if (request.url !== "/pair") respond();
      else if (waiting.push(respond) === 2) for (const each of waiting) each();
    });
  };
}

function frame(type, stream, ...words) {
  const bytes = Buffer.alloc(9 + 4 * words.length);
  bytes.writeUIntBE(4 * words.length, 0, 3);
  bytes[3] = type;
  [stream, ...words].forEach((word, index) => bytes.writeUInt32BE(word, 5 + 4 * index));
  return bytes;
}

// Serves HTTP/1.1, but prefers HTTP/2, in which it calls `react` for each request.
function faulty(react) {
  const plain = http.createServer(handler());
  return tls.createServer({ cert, key, ALPNProtocols: ["h2", "http/1.1"] }, (socket) => {
    if (socket.alpnProtocol !== "h2") return plain.emit("connection", socket);
    let received = Buffer.alloc(0);
    let next = PREFACE_LENGTH;
    socket.on("error", () => {}).write(frame(SETTINGS, 0));
    socket.on("data", (bytes) => {
      received = Buffer.concat([received, bytes]);
      for (; next + 9 <= received.length; next += 9 + received.readUIntBE(next, 3)) {
        if (received[next + 3] === HEADERS) react(socket, received.readUInt32BE(next + 5));
      }
    });
  });
}

// Has no HTTP/1.1, and responds to `/invalid` with a length but no body.
function onlyHttp2() {
  const respond = handler();
  return http2.createSecureServer({ cert, key }, (request, response) => {
    if (request.url !== "/invalid") return respond(request, response);
    response.setHeader("content-length", 3);
    response.end();
  });
}

// Has no HTTP/1.1, and rejects one request. Then a server with only the protocol `name`, or without ALPN, replaces it.
function replaced(name) {
  const plain = http.createServer(handler());
  const ALPNProtocols = name && [name];
  let current = http2.createSecureServer({ cert, key }, (request, response) => {
    current = tls.createServer({ cert, key, ALPNProtocols }, (socket) => plain.emit("connection", socket));
    request.resume().on("end", () => response.writeHead(400, { "content-length": 3 }).end(request.httpVersion));
  });
  return net.createServer((socket) => current.emit("connection", socket));
}

const both = (options) => http2.createSecureServer({ cert, key, allowHTTP1: true, ...options }, handler());
const kinds = {
  both: () => both({ settings: { maxConcurrentStreams: 1 } }),
  http1: () => https.createServer({ cert, key }, handler()),
  http2: onlyHttp2,
  "http1-later": () => replaced("http/1.1"),
  "no-alpn-later": () => replaced(),
  "neither-later": () => replaced("other"),
  mutual: () => both({ ca: cert, requestCert: true, rejectUnauthorized: true }),
  // nginx does this at a connection's 1,000th request.
  closing: () => both().on("stream", (stream) => stream.session.close()),
  reset: () => faulty((socket, id) => socket.write(frame(RST_STREAM, id, NGHTTP2_HTTP_1_1_REQUIRED))),
  refusing: () => faulty((socket, id) => socket.write(frame(RST_STREAM, id, NGHTTP2_REFUSED_STREAM))),
  goaway: () => faulty((socket) => socket.end(frame(GOAWAY, 0, 0, NGHTTP2_HTTP_1_1_REQUIRED))),
  "late-goaway": () => faulty((socket, id) => socket.end(frame(GOAWAY, 0, id, NGHTTP2_HTTP_1_1_REQUIRED))),
  // A load balancer offers HTTP/2, and passes the bytes to a server that lacks it.
  balanced: () => faulty((socket) => socket.end("HTTP/1.1 400 Bad Request\r\n\r\n")),
};

const servers = process.argv.slice(4).map((kind) => kinds[kind]().listen(0, "127.0.0.1"));
await Promise.all(servers.map((server) => once(server, "listening")));
console.log(servers.map((server) => server.address().port).join(" "));
