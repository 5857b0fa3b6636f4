// `fetchFor`, alone and under the unmodified `openai` package.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { EventEmitter, once } from "node:events";
import fs from "node:fs";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { deflateRawSync, deflateSync, gzipSync } from "node:zlib";

import { chat } from "./chat.js";
import { identity, install, local, run, script, serve, Server, source, start, until } from "./world.js";

const load = await install();
const [{ connect, proofOf, UsageError, verify }, { default: OpenAI }] = await Promise.all([load("cmtp"), load("openai")]);

const CODINGS = { "/gzip": ["gzip", gzipSync], "/x": ["x-gzip", gzipSync], "/zlib": ["deflate", deflateSync], "/raw": ["deflate", deflateRawSync] };
const signals = new EventEmitter();
let latestHeaders;
const service = await serve(async (request, response) => {
  const { method, headers } = request;
  latestHeaders = headers;
  const { pathname, searchParams } = new URL(request.url, "http://a");
  if (pathname === "/v1/chat/completions") return chat(request, response, () => once(signals, "resume"));
  const body = await buffer(request);
  const [coding, pack] = CODINGS[pathname] ?? [];
  if (pack) return response.setHeader("content-encoding", coding).end(pack("packed"));
  if (pathname === "/events") return response.setHeader("content-type", "text/event-stream").write("one", () => signals.emit("stream", response));
  if (pathname === "/hang") return signals.emit("hang");
  if (searchParams.has("to")) response.setHeader("location", searchParams.get("to"));
  const echoed = { "x-method": method, "x-url": request.url, "x-name": headers["x-name"] ?? "", "set-cookie": ["a=1", "b=2"] };
  return response.writeHead(Number(searchParams.get("status") ?? 200), echoed).end(body);
});
const routes = `[[route]]\napi = "llm"\nto = "${service}"\n[[route]]\napi = "forbidden"\nto = "${service}"`;
const [server, me] = await Promise.all([new Server("node", routes).start(), identity()]);
const node = await connect(server.url, { login: true });
const fetch = node.fetchFor("llm");
const ai = new OpenAI({ baseURL: "http://llm/v1", apiKey: "sk-confidential", fetch, maxRetries: 0 });
const question = { model: "small", messages: [{ role: "user", content: "Hi" }] };
const proven = async (response, options) => verify(await proofOf(response).read(), { node: node.did, ...options });

test("openai gets a completion, and its key stays out of the proof", async () => {
  const { data, response } = await ai.chat.completions.create(question).withResponse();
  const fields = Object.entries(latestHeaders).filter(([name]) => /^(content-type|x-stainless-)/.test(name));
  const { body, caller } = await proven(response, { asked: "llm/v1/chat/completions", method: "POST", data: JSON.stringify(question), fields });
  assert.deepEqual([JSON.parse(body), caller], [data, me]);
  assert(!(await proofOf(response).read()).includes("sk-confidential"));
});

test("openai gets each chunk as it arrives, and then the proof of all", async () => {
  const { data, response } = await ai.chat.completions.create({ ...question, stream: true }).withResponse();
  await assert.rejects(proofOf(response).read(), /still open/);
  const words = [];
  for await (const chunk of data) {
    words.push(chunk.choices[0].delta.content);
    signals.emit("resume");
  }
  assert.deepEqual(words, ["Hello", ", world"]);
  const { body, isCut } = await proven(response);
  assert.deepEqual([/Hello.*, world.*DONE/s.test(body), isCut], [true, false]);
  await proofOf(response).save(local("chat.cmtp"));
  await run("cmtp", ["verify", "chat.cmtp", "--pin", node.did]);
  assert((await run("cmtp", ["proofs", "--for", "llm", "--json"])).includes(proofOf(response).id));
});

test("a stream that openai leaves early has a proof of its beginning", async () => {
  const { data, response } = await ai.chat.completions.create({ ...question, stream: true }).withResponse();
  for await (const chunk of data) if (chunk) break;
  const { body, isCut } = await proven(response);
  assert.deepEqual([/Hello/.test(body), /world/.test(body), isCut], [true, false, true]);
});

test("methods, paths, headers and bodies pass unchanged", async () => {
  const body = randomBytes(200_000);
  const response = await fetch(new Request("https://any.invalid/a%2Fb?q=%C3%A9#x", { method: "PUT", body, headers: { "x-name": "Zo\xeb" } }));
  const { headers } = response;
  assert.deepEqual([headers.get("x-method"), headers.get("x-url"), headers.get("x-name")], ["PUT", "/a%2Fb?q=%C3%A9", "Zo\xeb"]);
  assert.deepEqual([headers.getSetCookie(), response.url, response.statusText], [["a=1", "b=2"], "https://any.invalid/a%2Fb?q=%C3%A9", "OK"]);
  assert(body.equals(Buffer.from(await response.arrayBuffer())));
  const form = new FormData();
  form.set("file", new Blob(["content"]), "a.txt");
  assert.match(await (await fetch("http://llm/", { method: "POST", body: form })).text(), /filename="a.txt".*content/s);
  for (const path of Object.keys(CODINGS)) assert.equal(await (await fetch(`http://llm${path}`)).text(), "packed");
  for (const empty of [await fetch("http://llm/?status=204"), await fetch("http://llm/", { method: "HEAD" })]) {
    assert.deepEqual([empty.body, (await proven(empty)).status], [null, empty.status]);
  }
});

test("rejections are HTTP statuses", async () => {
  const missing = await fetch("http://llm/?status=404");
  assert.deepEqual([missing.status, (await proven(missing)).status], [404, 404]);
  const denied = await node.fetchFor("forbidden")("http://forbidden/");
  assert.deepEqual([denied.ok, denied.headers.get("content-type")], [false, "application/problem+json"]);
  assert.throws(() => proofOf(new Response()), UsageError);
  assert.throws(() => node.fetchFor("no/api"), UsageError);
});

test("redirects are followed within the API", async () => {
  const post = (query, init) => fetch(`http://llm/?${query}`, { method: "POST", body: "x", ...init });
  for (const [status, method, body] of [[303, "GET", ""], [307, "POST", "x"]]) {
    const response = await post(`status=${status}&to=/next`);
    assert.deepEqual([response.url, response.redirected, response.headers.get("x-method"), await response.text()], ["http://llm/next", true, method, body]);
  }
  assert.equal((await post("status=302&to=/next", { redirect: "manual" })).status, 302);
  assert.equal((await post("status=302&to=http://other.invalid/")).status, 302);
  await assert.rejects(post("status=302&to=/next", { redirect: "error" }), TypeError);
  await assert.rejects(post("status=302&to=%23again"), /more than 20 redirects/);
});

test("a signal aborts the upload, the wait and the body", async () => {
  const abortAfter = async (begin, event) => {
    const controller = new AbortController();
    const failing = assert.rejects(begin(controller.signal), { name: "AbortError" });
    await event;
    controller.abort();
    await failing;
  };
  await abortAfter((signal) => fetch("http://llm/", { method: "POST", body: new ReadableStream(), duplex: "half", signal }));
  await abortAfter((signal) => fetch(new Request("http://llm/hang", { signal })), once(signals, "hang"));
  const [controller, streaming] = [new AbortController(), once(signals, "stream")];
  const response = await fetch("http://llm/events", { signal: controller.signal });
  const closed = once((await streaming)[0], "close");
  controller.abort();
  await assert.rejects(response.text(), { name: "AbortError" });
  await closed;
});

test("a stream that breaks is an error, not an end", async () => {
  for (const [method, name] of Object.entries({ GET: "Unreachable", POST: "OutcomeUnknown" })) {
    const streaming = once(signals, "stream");
    const reader = (await fetch("http://llm/events", { method })).body.getReader();
    await reader.read();
    (await streaming)[0].destroy();
    await assert.rejects(reader.read(), { name });
  }
});

test("a second process can use the same API, and an unread stream lets it end", async () => {
  const code = `import { connect } from "cmtp";
    console.log((await (await connect()).fetchFor("llm")("http://llm/events")).status);`;
  assert.equal(await script(code, { CMTP_URL: server.url }), "200");
});

test("the exit completes the proof of an open stream", async () => {
  for (const end of ["await reader.cancel()", "process.exit()"]) {
    const code = `import { connect, proofOf } from "cmtp";
      const response = await (await connect(undefined, { login: true })).fetchFor("llm")("http://llm/events");
      const reader = response.body.getReader();
      await reader.read();
      console.log(proofOf(response).id);
      ${end};`;
    const id = await script(code, { CMTP_URL: server.url });
    assert.equal(String(verify(local(`home/proofs/llm/${id}.cmtp`), { node: node.did }).body), "one");
  }
});

test("a clone has the proof, and mistakes with it are explained", async () => {
  const data = new Uint8Array([1, 2]).buffer;
  const response = (await fetch("http://llm/v1/a", { method: "POST", body: data })).clone();
  await response.arrayBuffer();
  assert.equal(response.url, "http://llm/v1/a");
  assert.equal((await proven(response, { asked: "llm/v1/a", method: "POST", data })).status, 200);
  for (const asked of ["/v1/a", response.url]) await assert.rejects(proven(response, { asked, method: "POST", data }), /API's name/);
  assert.throws(() => verify(proofOf(response), { node: node.did }), /proofOf\(response\)\.read/);
});

test("proofs get timestamps and inclusion proofs", async () => {
  const [folder, policy] = [local("authority"), local("policy")];
  fs.mkdirSync(folder);
  const [address] = await start("/usr/bin/env", ["python3", source("cmtp-server/examples/authority.py"), folder, "serve"]).says(/127\.0\.0\.1:\d+/);
  fs.writeFileSync(policy, `${await server.cmtpd("did", "--log", "0")}\nquorum none\n`);
  for (const name of ["tsa", "witnesses"]) assert.throws(() => node.fetchFor("llm", { [name]: "nowhere" }), new RegExp(`invalid ${name}`));
  const response = await node.fetchFor("llm", { proofs: local("stamped"), tsa: `http://${address}`, witnesses: policy })("http://llm/a");
  await response.arrayBuffer();
  await until(async () => {
    const check = start("cmtp", ["verify", local(`stamped/${proofOf(response).id}.cmtp`), "--pin", node.did, "--tsa-roots", `${folder}/root.pem`]);
    return (await check.exited) === 0 && check.stdout.includes("(R1)") && check.stdout.includes("existed by");
  });
});
