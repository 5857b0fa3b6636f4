// Connecting, calls, errors and cancellation.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { EventEmitter, getEventListeners, once } from "node:events";
import fs from "node:fs";
import { text } from "node:stream/consumers";
import { test } from "node:test";

import { identity, install, local, run, script, serve, Server, start, until } from "./world.js";

const cmtp = await (await install())("cmtp");
const { connect, verify } = cmtp;

const arrivals = new EventEmitter();
const service = await serve(async (request, response) => {
  const { method, url, headers } = request;
  const body = await text(request);
  if (url === "/hang") arrivals.emit("request", response);
  else if (url === "/drop") request.socket.destroy();
  else if (url === "/invalid") response.writeHead(422).end("no");
  else response.setHeader("content-type", "application/json").end(JSON.stringify({ method, url, accept: headers.accept, body }));
});
const routes = ["0xS", "0xSW"].map((opcode) => `[[route]]\ntarget = "${opcode}:shop:*"\nto = "${service}"\n`).join("");
const [server, me] = await Promise.all([new Server("node", routes).start(), identity()]);
const node = await connect(server.url, { login: true });

test("a response comes with a proof that cmtp verify accepts", async () => {
  assert.deepEqual([node.did, node.caller], [server.did, me]);
  const answer = await node.call("0xS:echo", "hé");
  assert.deepEqual([answer.status, answer.text()], [200, "hé"]);
  assert.equal(verify(answer.proof, { node: node.did, asked: "0xS:echo", data: "hé" }).id, answer.id);
  await answer.save(local("hi.cmtp"));
  assert.equal(fs.statSync(local("hi.cmtp")).mode & 0o777, 0o600);
  await run("cmtp", ["verify", "hi.cmtp", "--pin", node.did, "--asked", "0xS:echo", "--data", "hé"]);
});

test("each of many calls in flight gets its own response", async () => {
  const bodies = Array.from({ length: 200 }, (_, index) => new Uint8Array(randomBytes(index ? index + 3 : 300_000)).subarray(3));
  const answers = await Promise.all(bodies.map((body) => node.call("0xS:echo", body)));
  assert(answers.every((answer, index) => answer.body.equals(bodies[index])));
});

test("method, query and fields reach an HTTP service", async () => {
  const answer = await node.call("0xSW:shop:cart?a=1", "tea", { method: "PUT", fields: { accept: "text/x" } });
  assert.deepEqual(answer.json(), { method: "PUT", url: "/cart?a=1", accept: "text/x", body: "tea" });
  assert.equal(answer.fields["content-type"], "application/json");
  assert.equal(verify((await node.call("0xS:echo", undefined, { args: ["a", 1] })).proof, { node: node.did }).args, '["a",1]');
});

test("a rejection has a status, a remedy and a proof", async () => {
  const error = await node.call("0xS:forbidden").catch((it) => it);
  assert(error instanceof cmtp.Rejected && error instanceof cmtp.CmtpError);
  assert.deepEqual([error.name, error.status, typeof error.remedy], ["Rejected", 403, "string"]);
  assert.equal(verify(error.proof, { node: node.did, asked: "0xS:forbidden" }).status, 403);
  const { status, answer } = await node.call("0xS:shop:invalid").catch((it) => it);
  assert.deepEqual([status, answer.text()], [422, "no"]);
});

test("an unknown outcome has a class of its own", async () => {
  const error = await node.call("0xSW:shop:drop", "pay").catch((it) => it);
  assert(error instanceof cmtp.OutcomeUnknown && !(error instanceof cmtp.Rejected), error);
  assert.equal(verify(error.proof, { node: node.did }).status, error.status);
  await assert.rejects(node.call("0xSW:shop:hang", "pay", { timeout: 50 }), cmtp.OutcomeUnknown);
  await assert.rejects(node.call("0xS:shop:hang", undefined, { timeout: 50 }), cmtp.Timeout);
});

test("an AbortSignal cancels", async () => {
  const [controller, reason] = [new AbortController(), new Error("enough")];
  const { signal } = controller;
  await node.call("0xS:echo", "hi", { signal });
  assert.equal(getEventListeners(signal, "abort").length, 0);
  const arrived = once(arrivals, "request");
  const calls = Array.from({ length: 12 }, () => node.call("0xS:shop:hang", undefined, { signal }).catch((it) => it));
  await arrived;
  assert.equal(getEventListeners(signal, "abort").length, 1);
  controller.abort(reason);
  assert((await Promise.all(calls)).every((it) => it === reason));
  await assert.rejects(node.state.put("0x001:aborted", "x", { signal }), reason);
  await assert.rejects(connect(server.url, { signal }), reason);
  assert.equal(await node.state.get("0x001:aborted"), undefined);
});

// [SES-19]
test("no session is opened without login", async () => {
  const did = await identity("stranger");
  const stranger = await connect(server.url, { home: local("stranger") });
  await assert.rejects(stranger.call("0xS:echo"), { name: "Rejected", status: 511, message: /login/ });
  assert(!(await server.cmtpd("sessions", "--json")).includes(did));
  const token = await server.cmtpd("grant", "--to", did, "--read", "0xS:echo");
  assert.equal((await (await connect(server.url, { home: local("stranger"), token })).call("0xS:echo")).status, 200);
  await (await connect(server.url, { home: local("stranger"), login: true })).call("0xS:echo");
  assert((await server.cmtpd("sessions", "--json")).includes(did));
});

test("an identity can come from one variable, and an idle connection lets the process end", async () => {
  await run("cmtp", ["id", "persona", "add", "ci"]);
  await run("cmtp", ["id", "export", "ci", "-o", "ci.persona", "--no-passphrase"]);
  const env = { CMTP_HOME: local("empty"), CMTP_URL: server.url, CMTP_IDENTITY: fs.readFileSync(local("ci.persona"), "utf8") };
  const code = `import { connect } from "cmtp";
    const node = await connect();
    await node.subscribe("idle").ready();
    await node.call("0xS:shop:hang", undefined, { signal: AbortSignal.timeout(20) }).catch(() => {});
    console.log((await node.call("0xS:echo", node.caller)).text());`;
  assert.equal(await script(code, env), await run("cmtp", ["id", "show", "ci"]));
});

test("a pending operation keeps the process alive, but does not block Ctrl-C", async () => {
  const code = `const node = await require("cmtp").connect(process.argv[1]);
    for await (const event of node.subscribe("alive", { start: "first" })) console.log("got", String(event.data));`;
  const waiting = start(process.execPath, ["--eval", `(async () => { ${code} })()`, server.url]);
  for (const word of ["one", "two"]) await Promise.all([node.publish("alive", word), waiting.says(new RegExp(`got ${word}`))]);
  assert.equal(await waiting.kill("SIGINT"), "SIGINT");
});

test("workers can connect, and can be terminated while they wait", async () => {
  const worker = `import { connect } from "cmtp";
    import { parentPort } from "node:worker_threads";
    const node = await connect();
    parentPort.postMessage((await node.call("0xS:echo", "hi")).text());
    for (;;) await Promise.all([1, 2, 3].map(() => node.call("0xS:echo")));`;
  fs.writeFileSync(local("worker.mjs"), worker);
  const code = `import { once } from "node:events";
    import { Worker } from "node:worker_threads";
    for (let count = 0; count < 2; count++) {
      const running = new Worker("./worker.mjs", { execArgv: [] });
      console.log(...(await once(running, "message")));
      await running.terminate();
    }`;
  assert.equal(await script(code, { CMTP_URL: server.url }), "hi\nhi");
});

test("invalid arguments and setups name their cause", async () => {
  for (const [failing, name, message] of [
    [() => connect(), "UsageError", /CMTP_URL/],
    [() => connect({ login: true }), "UsageError", /CMTP_URL/],
    [() => connect(server.url, { token: "@absent" }), "UsageError", /^token: .*absent/],
    [() => node.state.batch("0x001", [{ key: "0x001:a", data: "" }]), "UsageError", /repeats the prefix/],
    [() => connect("ftp://127.0.0.1"), "UsageError", /invalid URL/],
    [() => connect(server.url, { home: local("nobody") }), "UsageError", /cmtp id new/],
    [() => connect(`cmtp://${me}@${server.address}`), "Untrusted", /did:key/],
    [() => node.call(7), "UsageError", /invalid target 7; expected a string/],
    [() => node.call("0xS:echo", { a: 1 }), "UsageError", /JSON\.stringify/],
    [() => node.call("0xS:echo", "", { timout: 1 }), "UsageError", /unknown option timout/],
    [() => node.call("0xS:echo", "", { timeout: NaN }), "UsageError", /invalid timeout/],
    [() => node.call("0xS:echo", "", { signal: true }), "UsageError", /invalid signal/],
    [() => node.call("0xS:echo", "", { fields: { authorization: "x" } }), "UsageError", /would be stored/],
  ]) {
    await assert.rejects(failing, { name, message });
  }
});

test("disposal ends waiting operations, and later ones fail", async () => {
  const other = await connect(server.url);
  const next = (await other.subscribe("quiet").ready()).next();
  await other[Symbol.asyncDispose]();
  assert.deepEqual(await next, { done: true, value: undefined });
  await assert.rejects(other.call("0xS:echo"), cmtp.Closed);
  await other.close();
});

test("a peer signs a forwarded call", async () => {
  const bank = await new Server("bank").start();
  await bank.cmtpd("peer", "add", "shop", server.did, "--read", "0xS:echo", "--config", "bank.toml");
  await server.cmtpd("peer", "add", "bank", bank.url, "--callers", me, "--config", "node.toml");
  await until(async () => / up /.test(await server.cmtpd("peer", "list")));
  const shop = await connect(server.url, { token: await server.cmtpd("grant", "--to", me, "--read", "0xP:**", "--read", "0xI:**") });
  for (const answer of [await shop.call("@bank/0xS:echo", "hi"), await (await shop.atPeer("bank")).call("0xS:echo", "hi")]) {
    assert.equal(verify(answer.proof, { node: node.did, peer: bank.did, asked: "0xS:echo", data: "hi" }).peer, bank.did);
  }
});
