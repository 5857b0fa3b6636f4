// State, events, groups, names and contracts.

import assert from "node:assert/strict";
import fs from "node:fs";
import { test } from "node:test";

import { identity, install, Server, source, take } from "./world.js";

const { connect, Rejected, UsageError, verify } = await (await install())("cmtp");
const [server, me] = await Promise.all([new Server("node").start(), identity()]);
const node = await connect(server.url, { login: true });
const { state } = node;
const texts = (events) => events.map((event) => String(event.data));

test("State has versions, conditions and atomic batches", async () => {
  assert.equal(await state.get("0x001:color"), undefined);
  const first = await state.put("0x001:color", "blue", { ifVersion: 0, contentType: "text/plain" });
  assert.equal(typeof first, "bigint");
  assert.deepEqual(await state.get("0x001:color"), { data: Buffer.from("blue"), version: first, contentType: "text/plain" });
  await assert.rejects(state.put("0x001:color", "red", { ifVersion: 0n }), { name: "Rejected", status: 412 });
  await assert.rejects(state.batch("0x001", [{ key: "size", data: "L" }, { key: "color", delete: true, ifVersion: 2n ** 53n + 1n }]), { status: 412 });
  const [size, deleted] = await state.batch("0x001", [{ key: "size", data: Uint8Array.of(255), ttl: 600_000 }, { key: "color", delete: true }]);
  const [row, ...others] = await state.list("0x001");
  assert.deepEqual([row.key, row.version, row.size, row.expires > row.time, others], ["0x001:size", size, 1, true, []]);
  assert.deepEqual((await state.history("0x001:color")).map((it) => [it.version, it.size]), [[deleted, undefined], [first, 4]]);
  assert.equal(String((await state.get("0x001:color", { version: first })).data), "blue");
  await state.put("0x001:size", "");
  assert.equal((await state.get("0x001:size")).data.length, 0);
});

test("a mistaken argument never becomes another write", async () => {
  for (const failing of [
    () => state.put("0x002:a", undefined),
    () => state.put("0x002:a", "x", { if_version: 0 }),
    () => state.put("0x002:a", "x", { ifVersion: -1n }),
    () => state.put("0x002:a", "x", { ifVersion: 2n ** 64n }),
    () => state.put("0x002:a", "x", { ifVersion: 2 ** 53 }),
    () => state.put("0x002:a", "x", { ifVersion: null }),
    () => state.batch("0x002", [{ key: "a" }]),
    () => state.batch("0x002", [{ key: "a", data: "x", delete: true }]),
  ]) {
    await assert.rejects(failing, UsageError, String(failing));
  }
  assert.deepEqual(await state.list("0x002"), []);
});

test("a watch yields the keys, then their changes", async () => {
  const version = await state.put("0x003:a", "1");
  const watch = state.watch("0x003");
  const put = { type: "put", key: "0x003:a", version, data: Buffer.from("1"), cause: undefined };
  assert.deepEqual(await take(watch, 2), [put, { type: "caught-up" }]);
  const deleted = await state.delete("0x003:a", { ifVersion: version });
  assert.deepEqual(await take(watch, 1), [{ ...put, type: "delete", version: deleted, data: undefined }]);
  watch[Symbol.dispose]();
  assert((await watch.next()).done);
});

test("buffered items take no turn of the event loop, and keep their order", async () => {
  const keys = Array.from({ length: 30 }, (_, number) => `k${number + 10}`);
  await state.batch("0x031", keys.map((key) => ({ key, data: "x" })));
  const watch = await state.watch("0x031").ready();
  let turns = 0;
  setImmediate(() => turns++);
  const first = await take(watch, 20);
  assert.equal(turns, 0);
  const rest = await Promise.all(keys.slice(20).map(() => watch.next()));
  assert.deepEqual([...first, ...rest.map((it) => it.value)].map((it) => it.key), keys.map((key) => `0x031:${key}`));
  watch.close();
});

test("many events are published in order", async () => {
  const events = Array.from({ length: 200 }, (_, number) => String(number));
  assert.deepEqual(await node.publishAll("many", events, { key: "k" }), events.map((it) => BigInt(it) + 1n));
  const published = node.subscribe("many", { start: "first" });
  assert.deepEqual(texts(await take(published, 200)), events);
  await published.return();
  await assert.rejects(node.publishAll("many", ["a", "b", new Uint8Array(17 << 20), "c"]), { status: 413, published: 2 });
  assert.equal(await node.publish("many", "d"), 203n);
  await assert.rejects(node.publishAll("many", "text"), UsageError);
});

test("a subscription starts where it is told to", async () => {
  assert.equal(await node.publish("orders", "a", { key: "k" }), 1n);
  const live = await node.subscribe("orders").ready();
  await node.publish("orders", "b");
  await node.publish("orders", "c");
  assert.deepEqual(texts((await Promise.all([live.next(), live.next()])).map((it) => it.value)), ["b", "c"]);
  const [first] = await take(node.subscribe("orders", { start: "first" }), 1);
  assert.deepEqual([first.sequence, first.key, first.publisher, first.time instanceof Date, first.missed], [1n, "k", me, true, 0n]);
  for (const [options, expected] of [[{ after: first.position }, "b"], [{ start: 3n }, "c"], [{ start: first.time }, "a"]]) {
    assert.deepEqual(texts(await take(node.subscribe("orders", options), 1)), [expected]);
  }
  await assert.rejects(node.subscribe("orders", { after: "1@5" }).next(), { name: "Rejected", status: 412 });
  for (const options of [{ start: "last" }, { after: "x" }, { start: new Date(NaN) }]) assert.throws(() => node.subscribe("orders", options), UsageError);
});

test("close and a signal end a subscription that waits", async () => {
  const controller = new AbortController();
  const [closed, aborted] = await Promise.all([{}, { signal: controller.signal }].map((it) => node.subscribe("quiet", it).ready()));
  const waiting = [closed.next(), assert.rejects(aborted.next(), { name: "AbortError" })];
  await closed.return();
  controller.abort();
  assert((await Promise.all(waiting))[0].done);
});

test("a group delivers an event until it is acknowledged or buried", async () => {
  for (const data of ["a", "b"]) await node.publish("jobs", data);
  const group = node.group("jobs", "workers");
  // Leaving the loop hands the event back.
  for await (const event of group.subscribe()) if (event) break;
  const member = group.subscribe({ concurrency: 2 });
  const [a, b] = (await take(member, 2)).sort((one, other) => Number(one.sequence - other.sequence));
  await group.nack(a);
  const [again] = await take(member, 1);
  assert.deepEqual([again.sequence, again.tries], [1n, 2]);
  await group.ack([again.sequence]);
  await group.bury(b, "no stock");
  const dead = [];
  for await (const event of group.deadLetters()) dead.push([String(event.data), event.reason]);
  assert.deepEqual(dead, [["b", "no stock"]]);
  await assert.rejects(group.remove(), { status: 412 });
  await group.seek("first");
  assert.equal((await take(member, 1))[0].sequence, 1n);
  member.close();
});

test("names can be registered, called and given up", async () => {
  const { names } = node;
  assert.equal((await names.register("hello.mcom", "0xS:echo")).owner, me);
  assert.equal((await node.call("hello.mcom", "hi")).text(), "hi");
  assert.equal((await names.renew("hello.mcom")).target, "0xS:echo");
  assert.deepEqual((await names.list()).map((it) => it.name), ["hello.mcom"]);
  await names.release("hello.mcom");
  await assert.rejects(names.whois("hello.mcom"), { status: 404 });
  await names.register("shop.mcom", "0xS:echo");
  await names.transfer("shop.mcom", node.did);
  assert.equal((await names.whois("shop.mcom")).owner, node.did);
});

test("a contract can be deployed, called, paused and upgraded", async () => {
  const { contracts } = node;
  const module = fs.readFileSync(source("cmtp-server/demo/greeter.wasm"));
  assert.equal((await contracts.deploy("greeter", module, { rows: 50 })).quota.rows, 50);
  const answer = await contracts.call("greeter", { greet: ["Ada"] });
  assert.equal(String(verify(answer.proof, { node: node.did }).body), "Hello, Ada!");
  assert.equal((await contracts.query("greeter", { count: {} })).json(), 1);
  assert((await contracts.pause("greeter")).paused);
  await assert.rejects(contracts.call("greeter", { greet: ["Bob"] }), Rejected);
  await contracts.resume("greeter");
  await contracts.upgrade("greeter", module, { version: "1.1.0" });
  assert.deepEqual([(await contracts.info("greeter")).version, await contracts.list()], ["1.1.0", ["greeter"]]);
  await assert.rejects(contracts.call("greeter", { amount: 1n }), UsageError);
});
