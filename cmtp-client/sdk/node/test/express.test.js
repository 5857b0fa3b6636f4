// The middleware behind a real node, and on the specification's vectors. The native library is absent.

import assert from "node:assert/strict";
import { createHash, generateKeyPairSync, randomBytes } from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import { text } from "node:stream/consumers";
import { test } from "node:test";

import { identity, install, local, run, serve, Server, start, until, vectors } from "./world.js";

const load = await install({ isNative: false });
const [{ requireCaller }, { default: express }] = await Promise.all([load("cmtp/express"), load("express")]);
const SERVICE = "0xS:orders:**";
const SECRET = `${randomBytes(32).toString("base64")}\n`;
fs.writeFileSync(local("secret"), SECRET, { mode: 0o600 });

const app = express();
/** The latest request as the node sent it. */
let signed;
const service = await serve((request, response) => {
  signed = { method: request.method, path: request.url, headers: request.rawHeaders };
  app(request, response);
});
const routes = `[[route]]\napi = "orders"\nto = "${service}"\nsign = true
[[route]]\ntarget = "0xS:greeter"\nto = "${service}/secret"\nsecret = { file = "secret" }`;
const [node, me] = await Promise.all([new Server("node", routes).start("127.0.0.1:0", ["--http", "127.0.0.1:0"]), identity()]);
await run("cmtp", ["login", node.url, "--yes"]);
const doorProcess = start("cmtp", ["door", node.url, "--for", "orders", "--listen", "127.0.0.1:0", "--write", SERVICE]);
const [door] = await doorProcess.says(/http:\/\/127\.0\.0\.1:\d+/);
const jwks = local("node.jwks");
fs.writeFileSync(jwks, await node.cmtpd("keys", "jwks"));
const [, pages] = await node.process.says(/metrics.*(127\.0\.0\.1:\d+)/);

const guard = (options) => requireCaller({ service: SERVICE, jwks, ...options });
const report = (request, response) => response.json({ ...request.cmtp, body: request.body, params: request.params });
const hash = (data) => createHash("sha256").update(data).digest("hex");
app.use("/mounted", express.Router().use(guard()).get("/files/:name", report));
app.all("/json", guard(), express.json(), report);
app.all("/twice", guard(), guard(), express.json(), report);
app.all("/early", express.json(), guard(), report);
app.all("/small", guard({ maxBody: 1000 }), report);
app.all("/other", guard({ service: "0xS:stock:**" }), report);
app.all("/url", guard({ jwks: `http://${pages}/.well-known/jwks.json` }), report);
app.all("/no-keys", guard({ jwks: `${await serve((_request, response) => response.writeHead(404).end())}/jwks` }), report);
app.all("/secret", requireCaller({ service: "0xS:greeter", secret: SECRET }), report);
app.all("/raw", guard(), (request, response) => {
  const parts = [];
  request.on("data", (part) => parts.push(part)).on("end", () => response.json({ hash: hash(Buffer.concat(parts)) }));
});

async function viaNode(path, body, headers = {}) {
  const response = await fetch(door + path, { method: body === undefined ? "GET" : "POST", body, headers: { "content-type": "application/json", ...headers } });
  return { ...(await response.json()), status: response.status };
}

/** Sends a request with exactly these headers. `parts` is the body. */
async function direct(url, { method, path, headers }, ...parts) {
  const request = http.request(url, { method, path, headers, setHost: false });
  for (const part of parts) request.write(part);
  const [response] = await once(request.end(), "response");
  return { ...JSON.parse(await text(response)), status: response.statusCode };
}

function rejected(result, status, detail) {
  assert.equal(result.status, status, JSON.stringify(result));
  assert.match(result.detail, detail);
}

test("a service gets its caller, and express.json() after the middleware gets the body", async () => {
  for (const path of ["/json", "/twice", "/url"]) {
    const result = await viaNode(`${path}?q=a|b%20c`, '{"item":"thé"}', { "x-name": "Zo\xc3\xab" });
    assert.deepEqual([result.status, result.caller, result.node, result.action], [200, me, node.did, "write"]);
    assert.deepEqual([result.target, result.service, result.user], [`0xSW:orders:${path.slice(1)}`, SERVICE, undefined]);
    assert.match(`${result.messageId} ${result.origin} ${result.idempotencyKey}`, /^[0-9a-f]{32} [0-9a-f]{64} [\w-]{43}$/);
    if (path !== "/url") assert.deepEqual(result.body, { item: "thé" });
  }
});

test("a mounted router sees the raw path", async () => {
  const result = await viaNode("/mounted/files/a%2Fb");
  assert.deepEqual([result.caller, result.params], [me, { name: "a/b" }]);
});

test("express.json() before the middleware is a clear error", async () => {
  rejected(await viaNode("/early", "{}"), 500, /put requireCaller before express\.json\(\)/);
});

test("a handler can read an empty, a small and a large body", async () => {
  for (const body of [undefined, "", "x", randomBytes(600_000)]) assert.equal((await viaNode("/raw", body)).hash, hash(body ?? ""));
  await viaNode("/raw", "");
  assert.equal((await direct(service, chunked(signed))).hash, hash(""));
});

test("a body over the limit gets 413, with or without a length", async () => {
  assert.equal((await viaNode("/small", "x".repeat(1000))).status, 200);
  rejected(await viaNode("/small", "x".repeat(1001)), 413, /limit of 1000 bytes/);
  rejected(await direct(service, chunked(signed), "x".repeat(1000), "x"), 413, /limit of 1000 bytes/);
  rejected(await viaNode("/small", "x".repeat(2_000_000)), 413, /limit of 1000 bytes/);
});

test("a shared secret works on a target route", async () => {
  assert.equal(JSON.parse(await run("cmtp", ["call", `${node.url}/0xS:greeter`])).caller, me);
  rejected(await direct(service, { ...signed, path: "/json" }), 403, /uses hmac-sha256, but this service expects ed25519/);
});

test("only what the node signed for this service passes", async (t) => {
  rejected(await viaNode("/other"), 403, /for the service 0xS:orders:\*\*, not 0xS:stock:\*\*/);
  rejected(await viaNode("/no-keys"), 503, /can't load the node's keys: the server responded with 404/);
  await viaNode("/json", '{"count":2}');
  const request = signed;
  assert.equal((await direct(service, request, '{"count":2}')).caller, me);
  rejected(await direct(service, request, '{"count":3}'), 403, /another body/);
  for (const name of ["cmtp-user", "cmtp-peer", "Cmtp-Role", "cmtp_caller"]) {
    const result = await direct(service, { ...request, headers: [...request.headers, name, "admin"] }, '{"count":2}');
    rejected(result, 403, new RegExp(`does not cover ${name.toLowerCase()}`));
  }
  rejected(await direct(service, { method: "GET", path: "/json", headers: ["host", "a", "cmtp-caller", me] }), 403, /not signed/);
  const later = Date.now() + 3_600_000;
  t.mock.method(Date, "now", () => later);
  rejected(await direct(service, request, '{"count":2}'), 403, /expired/);
});

// [HTP-19]
test("an unsigned header can't override the method or the path", async () => {
  await viaNode("/json", "{}");
  const request = signed;
  const methods = ["X-HTTP-Method-Override", "x-http-method", "x-method-override", "x_http_method_override", "x.http.method"];
  for (const name of [...methods, "X-Original-URL", "x-rewrite-url", "script-name", "path-info", "SCRIPT_NAME", "PATH_INFO"]) {
    const result = await direct(service, { ...request, headers: [...request.headers, name, "DELETE"] }, "{}");
    rejected(result, 403, new RegExp(`does not cover ${name.toLowerCase()}`));
  }
});

test("a signed override passes, but not with a second value or spelling", async () => {
  assert.equal((await viaNode("/json", "{}", { "x-http-method-override": "PATCH" })).caller, me);
  const request = signed;
  assert(request.headers.includes("x-http-method-override"));
  const replay = (name) => direct(service, { ...request, headers: [name, "DELETE", ...request.headers] }, "{}");
  rejected(await replay("x-http-method-override"), 403, /was changed on its way/);
  rejected(await replay("x_http_method_override"), 403, /does not cover x_http_method_override/);
});

test("a proxy can add its usual headers", async () => {
  await viaNode("/json");
  const added = ["x-forwarded-for", "x-forwarded-host", "x-real-ip", "x-request-id", "x-original-url-hash", "my-path-info"];
  const headers = [...signed.headers, ...added.flatMap((name) => [name, "192.0.2.1"]), "forwarded", "for=192.0.2.1"];
  assert.equal((await direct(service, { ...signed, headers })).caller, me);
});

// [HTP-7]
test("the specification's vectors get their verdicts", async (t) => {
  const cases = vectors("http-signature", "http-check");
  assert(cases.length >= 50);
  let [middleware, now] = [];
  const url = await serve((request, response) => middleware(request, response, () => response.end(JSON.stringify(request.cmtp))));
  t.mock.method(Date, "now", () => now);
  for (const { service, secret, key, at, method, path, query, payload, headers, caller, comment } of cases) {
    const jwks = key && { keys: [{ kty: "OKP", crv: "Ed25519", x: Buffer.from(key, "hex").toString("base64url") }] };
    [middleware, now] = [requireCaller({ service, secret, jwks }), at * 1000];
    const raw = [...headers.flat().map((it) => Buffer.from(it).toString("latin1")), "host", "a", "content-length", String(payload.length / 2)];
    const result = await direct(url, { method, path: query ? `${path}?${query}` : path, headers: raw }, Buffer.from(payload, "hex"));
    assert.deepEqual([result.status, result.caller], [caller ? 200 : 403, caller], comment);
  }
});

test("invalid options fail at once", () => {
  for (const [options, message] of [
    [{ service: "orders/v1" }, /invalid service "orders.v1"/],
    [{ jwks: undefined }, /exactly one of/],
    [{ secret: SECRET }, /exactly one of/],
    [{ jwks: undefined, secret: "greeter.secret" }, /not its name/],
    [{ jwks: local("missing") }, /ENOENT/],
    [{ jwks: local("secret") }, /it is not JSON/],
    [{ jwks: { keys: [] } }, /no Ed25519 key/],
    [{ jwks: "http://node.invalid/jwks" }, /use https/],
    [{ maxBody: "1mb" }, /invalid maxBody/],
  ]) {
    assert.throws(() => guard(options), { name: "TypeError", message });
  }
});

test("the user of a shared door is signed", async () => {
  const shared = start("cmtpd", ["door", "--data", "node", "--config", "node.toml", "--for", "orders", "--state", "doors", "--listen", "127.0.0.1:0", "--plain"]);
  const [url] = await shared.says(/http:\/\/127\.0\.0\.1:\d+/);
  const key = await run("cmtpd", ["api-key", "add", "ada", "--for", "orders", "--state", "doors"]);
  const result = await (await fetch(`${url}/json`, { headers: { authorization: `Bearer ${key}` } })).json();
  assert.equal(result.user, "api_key/ada");
  const headers = signed.headers.map((it) => (it === result.user ? "api_key/admin" : it));
  rejected(await direct(service, { ...signed, headers }), 403, /was changed on its way/);
});

test("a key that leaves the set stops within a minute, and an unreadable set lasts a day", async (t) => {
  await viaNode("/json");
  fs.copyFileSync(jwks, local("copy.jwks"));
  const middleware = guard({ jwks: local("copy.jwks") });
  const url = await serve((request, response) => middleware(request, response, () => response.end("{}")));
  const [warn, clock] = [t.mock.method(process, "emitWarning", () => {}), t.mock.method(performance, "now", () => 0)];
  const other = JSON.stringify({ keys: [generateKeyPairSync("ed25519").publicKey.export({ format: "jwk" })] });
  const own = fs.readFileSync(jwks, "utf8");
  const minutes = [[0, "", 200], [60_000, "", 200], [119_000, other, 200], [120_000, other, 403]];
  const days = [[180_000, own, 200], [86_400_000, "", 200], [86_580_000, "", 503], [86_581_000, own, 200]];
  for (const [time, content, status] of [...minutes, ...days]) {
    clock.mock.mockImplementation(() => time);
    fs.writeFileSync(local("copy.jwks"), content);
    assert.equal((await direct(url, signed)).status, status);
  }
  assert.equal(warn.mock.callCount(), 2);
});

test("after a rotation, the new key starts to work and the old one stops", async () => {
  await viaNode("/url");
  const old = signed;
  await node.cmtpd("keys", "rotate", "--now");
  fs.writeFileSync(jwks, await node.cmtpd("keys", "jwks"));
  const [{ kid }] = JSON.parse(fs.readFileSync(jwks)).keys;
  for (const path of ["/url", "/json"]) await until(async () => (await viaNode(path)).caller === me && signed.headers.join().includes(kid));
  rejected(await direct(service, old), 403, /not the node's/);
});

function chunked({ headers, ...request }) {
  const index = headers.indexOf("content-length");
  return { ...request, headers: [...(index < 0 ? headers : headers.toSpliced(index, 2)), "transfer-encoding", "chunked"] };
}
