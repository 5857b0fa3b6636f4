// The mirror with a real node, and with peers that import nothing of CMTP.

import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Peer, blocksOf, covers } from "./peer.js";
import { World } from "./world.js";

const PUBLISHED = ["--channel", "notices", "--state", "0x001", "--public-for-ever"];
const SCOPES = ["0xE:notices", "0xS:0x001", "0xS:0x001:**", "0xE:0xS:0x001"];

test("log, events and values outlive the node and the mirror", async (t) => {
  const world = await World.create(t, SCOPES);
  await world.publish("notices", 900);
  await world.cmtp("put", "0x001:color", "blue");
  let mirror = await world.serve(PUBLISHED);
  const { key } = mirror;
  const witness = await Peer.open(world, mirror);
  const events = await witness.channel("notices");
  await world.until(() => events.length > 0);
  await mirror.kill();
  await world.publish("notices", 100);
  mirror = await world.serve(PUBLISHED);
  assert.equal(mirror.key, key);
  witness.connect(mirror.listen);
  await world.until(() => events.length >= 1000);
  const numbers = (await blocksOf(events)).map((it) => JSON.parse(it).sequence);
  assert.deepEqual(numbers, Array.from({ length: 1000 }, (_, index) => index + 1));

  let keeper = await world.keep(key, "keeper", ["--peer", mirror.listen]);
  await world.until(() => get(keeper, "/log/0/checkpoint"));
  // These fill a tile, so the keeper sees its partial versions deleted.
  await world.publish("filler", 256);
  await world.cmtp("put", "0x001:size", "4");
  const { size } = await world.checkpoint();
  await world.until(async () => covers(await get(keeper, "/log/0/checkpoint"), size));
  for (const path of ["/state/0xS:0x001:color", "/state/0xS:0x001:size", "/channel/notices/700"]) {
    await world.until(() => get(keeper, path));
  }
  for (const running of [mirror, world.node, keeper]) assert.equal(await running.kill("SIGTERM"), 0);
  keeper = await world.keep(key, "keeper");

  const late = await Peer.open(world, keeper);
  const [lateEvents, values] = [await late.channel("notices"), await late.state("0x001")];
  assert.equal(JSON.parse(await lateEvents.get(699)).sequence, 700);
  const saved = await world.until(() => values.get("0xS:0x001:color"));
  assert(late.received < 50_000, `a partial copy took ${late.received} bytes`);
  const verify = async (bytes, target) => {
    fs.writeFileSync(world.path("value.cmtp"), bytes);
    return (await world.auditor("verify", "value.cmtp", "--asked", target)).code;
  };
  assert.equal(await verify(saved, "0xS:0x001:color"), 0);
  assert.equal(await verify(saved, "0xS:0x001:size"), 4);
  const forged = Buffer.from(saved.toString("latin1").replace("blue", "glue"), "latin1");
  assert.equal(await verify(forged, "0xS:0x001:color"), 4);

  let changed;
  const drive = await serveFiles(world, async (path) => {
    const bytes = await late.file(path).then((it) => it && Buffer.from(it));
    if (path === changed) bytes[40] ^= 1;
    return bytes;
  });
  fs.writeFileSync(world.path("key-list"), await late.file("/log/0/key-list"));
  const audit = (url) => world.audit(`${url}/log/0`, "--receipt", "receipt.cmtp");
  const second = await world.keep(key, "second-keeper", ["--peer", keeper.listen]);
  await world.until(() => get(second, "/cores.json"));
  for (const url of [drive, keeper.http, second.http]) assert.match((await audit(url)).text, /^sound[^]*receipts 1\n/);
  changed = "/log/0/tile/entries/001";
  const invalid = await audit(drive);
  assert.equal(invalid.code, 4);
  assert.match(invalid.text, /entry 256/);

  for (const path of ["/", "/log/7/checkpoint", "/channel/notices/1001", "/state/0xS:0x002:a"]) {
    assert.equal((await fetch(keeper.http + path)).status, 404, path);
  }
  assert.equal((await fetch(`${keeper.http}/%`)).status, 400);
  assert.equal((await fetch(`${keeper.http}/cores.json`, { method: "PUT" })).status, 405);
});

test("twenty kills each of mirror and node lose no event and fork no core", async (t) => {
  const world = await World.create(t, SCOPES);
  let mirror = await world.serve(PUBLISHED);
  const peer = await Peer.open(world, mirror);
  const [events, values] = [await peer.channel("notices"), await peer.state("0x001")];
  for (const core of peer.cores) core.download({ start: 0, end: -1 });
  const progress = (length = events.length) => world.until(() => events.length > length + 10);
  for (let round = 0; round < 20; round++) {
    const publisher = world.start("cmtp", ["pub", "notices", "--lines", "--concurrency", "4"], world.user);
    publisher.child.stdin.end(`round ${round}\n`.repeat(100_000));
    await progress();
    await world.cmtp("put", "0x001:round", `round ${round}.`);
    await mirror.kill();
    mirror = await world.serve(PUBLISHED);
    peer.connect(mirror.listen);
    await progress();
    assert(!publisher.hasExited, publisher.stderr);
    await world.node.kill();
    await publisher.kill();
    await world.startNode();
  }
  const count = await world.cmtp("pub", "notices", "last");
  await world.until(() => events.length >= Number(count));
  const expected = await world.cmtp("sub", "notices", "--from", "1", "--count", count, "--json");
  assert.deepEqual(await blocksOf(events), expected.split("\n"));
  await world.until(async () => (await values.get("0xS:0x001:round"))?.includes("round 19."));
  const checkpoint = await world.checkpoint();
  await world.until(() => peer.hasLog(checkpoint));
  assert.deepEqual(peer.conflicts, []);
  assert.deepEqual(peer.cores.map((core) => core.fork), [0, 0, 0, 0]);

  const names = [];
  for await (const { key } of peer.drive.list("/log/0/tile")) names.push(key);
  assert.deepEqual(names.filter((name) => name.includes(".p/") && names.includes(name.split(".p/")[0])), []);
  fs.writeFileSync(world.path("key-list"), await peer.file("/log/0/key-list"));
  const url = await serveFiles(world, (path) => peer.file(path));
  assert.match((await world.audit(`${url}/log/0`)).text, /^sound/);
  t.diagnostic(`${count} events, ${checkpoint.size} entries`);
});

test("deletions reach the mirror, and a quiet channel continues", async (t) => {
  const world = await World.create(t, SCOPES);
  const unusual = ["a?b/c#ü", "a%20b", "100%25%3A", "a/../b\\c//", "%0A", "same:%5B1%5D"];
  const keys = ["deleted", "later", "erased", "same", "changed", ...unusual].map((it) => `0x001:${it}`);
  for (const key of keys) await world.cmtp("put", key, "first value");
  let mirror = await world.serve(PUBLISHED);
  const peer = await Peer.open(world, mirror);
  const [events, values] = [await peer.channel("notices"), await peer.state("0x001")];
  for (const key of keys) {
    fs.writeFileSync(world.path("value.cmtp"), await world.until(() => values.get(`0xS:${key}`)));
    assert.equal(JSON.parse((await world.auditor("verify", "value.cmtp", "--json")).text).target, `0xS:${key}`);
  }
  await world.cmtp("put", "0x001:unreadable?/../", "1");
  await mirror.says(/unreadable.* is not mirrored/);
  await world.cmtp("del", "0x001:unreadable?/../");
  // The mirror works in order, so it has finished with the others once this value arrives.
  await world.cmtp("put", "0x001:marker", "1");
  await world.until(() => values.get("0xS:0x001:marker"));
  const same = await values.get("0xS:0x001:same");
  await mirror.kill();
  await world.cmtp("del", "0x001:deleted");
  await world.cmtp("put", "0x001:changed", "second value");
  mirror = await world.serve(PUBLISHED);
  peer.connect(mirror.listen);
  await world.until(async () => !(await values.get("0xS:0x001:deleted")));
  assert((await values.get("0xS:0x001:changed")).includes("second value"));
  assert.deepEqual(await values.get("0xS:0x001:same"), same, "an unchanged value was read again");

  await world.cmtp("del", "0x001:later");
  await world.run("cmtpd", ["erase", "--forget", "--of", "0xS:0x001:erased", "--yes"]);
  for (const key of ["later", "erased"]) await world.until(async () => !(await values.get(`0xS:0x001:${key}`)));

  // The silence is the subject of this test.
  await sleep(60_000);
  await world.cmtp("pub", "notices", "at last");
  assert.equal(JSON.parse(await events.get(0)).data, "at last");
  assert.equal(mirror.stderr, "");
});

test("a value or an event that is too large for a block stops nothing", async (t) => {
  const world = await World.create(t, SCOPES);
  await world.cmtp("put", "0x001:large", "still small");
  const mirror = await world.serve(PUBLISHED);
  const peer = await Peer.open(world, mirror);
  const [events, values] = [await peer.channel("notices"), await peer.state("0x001")];
  await world.until(() => values.get("0xS:0x001:large"));
  fs.writeFileSync(world.path("large"), "a".repeat(16_000_000));
  for (const target of ["0xSW:0x001:large", "0xEW:notices"]) await world.cmtp("call", target, "--data", "@large");
  await world.cmtp("put", "0x001:later", "1");
  await world.cmtp("pub", "notices", "later");
  await world.until(async () => events.length === 2 && (await values.get("0xS:0x001:later")));
  assert(!(await values.get("0xS:0x001:large")), "the replaced value is still published");
  assert.deepEqual(JSON.parse(await events.get(0)), { sequence: 1, omitted: true });
  await mirror.says(/0x001:large is not mirrored/);
  await mirror.says(/event 1 is omitted/);
});

// Two copies of a node get different numbers of events. The mirror follows the first, then sees the second.
for (const { name, first, second } of [
  { name: "a smaller tree", first: 100, second: 1 },
  { name: "a tree that differs in a partial tile", first: 20, second: 100 },
  { name: "a tree that differs in a full tile", first: 300, second: 600 },
]) {
  test(`${name} stops the mirror, which keeps both checkpoints`, async (t) => {
    const world = await World.create(t);
    const grow = async (events) => {
      await world.publish("filler", events);
      return world.checkpoint();
    };
    const swap = async () => {
      await world.node.kill("SIGTERM");
      for (const [from, to] of [["node", "swapped"], ["other", "node"], ["swapped", "other"]]) {
        fs.renameSync(world.path(from), world.path(to));
      }
      // The user forgets the log, as it would reject the other one.
      fs.rmSync(world.path("user/logs"), { recursive: true });
      await world.startNode();
    };
    await grow(1);
    await world.node.kill("SIGTERM");
    await world.run("cmtpd", ["backup", "other"]);
    await world.startNode();
    await grow(second);
    await swap();
    const checkpoint = await grow(first);

    // At first only the HTTP address shows the other tree, so the mirror has to notice it alone.
    let shown = "node";
    const url = await serveFiles(world, (path) => fs.promises.readFile(world.path(shown + path)).catch(() => null));
    let mirror = await world.serve([], url);
    const peer = await Peer.open(world, mirror);
    await world.until(() => peer.hasLog(checkpoint));
    await mirror.kill("SIGTERM");
    shown = "other";
    mirror = await world.serve([], url);
    assert.equal(await mirror.exitCode(), 4);
    const [, folder] = await mirror.says(/log 0 conflicts with the mirrored copy.* are in \S+(\/evidence\/\S+);/);
    const evidence = (name) => fs.readFileSync(world.path(`mirror${folder}/${name}`));
    const [accepted, conflicting] = [evidence("accepted"), evidence("conflicting")];
    assert(covers(accepted, checkpoint.size));
    assert.deepEqual(conflicting, fs.readFileSync(world.path("other/log/0/checkpoint")));
    assert.notDeepEqual(accepted, conflicting);

    await swap();
    mirror = await world.serve();
    assert.equal(await mirror.exitCode(), 4);
    await mirror.says(/log 0 conflicts with the mirrored copy/);

    const keeper = await world.keep(mirror.key, "mirror");
    assert.deepEqual(await world.until(() => get(keeper, `${folder}/conflicting`)), conflicting);
    assert.deepEqual(await get(keeper, "/log/0/checkpoint"), accepted);
    fs.writeFileSync(world.path("key-list"), await get(keeper, "/log/0/key-list"));
    assert.match((await world.audit(`${keeper.http}/log/0`)).text, /^sound/);
  });
}

test("damage in transit is not published, and does not stop the mirror", async (t) => {
  const world = await World.create(t);
  let damaged;
  const url = await serveFiles(world, async (path) => {
    const bytes = await fs.promises.readFile(world.path(`node${path}`)).catch(() => null);
    if (bytes && damaged?.test(path)) bytes[bytes.length - 10] ^= 1;
    return bytes;
  });
  const mirror = await world.serve([], url);
  const peer = await Peer.open(world, mirror);
  for (const pattern of [/entries/, /tile\/0/, /checkpoint/]) {
    const before = await world.checkpoint();
    await world.until(() => peer.hasLog(before));
    [damaged, mirror.stderr] = [pattern, ""];
    const after = await world.checkpoint();
    await mirror.says(/retrying/);
    assert(!(await peer.hasLog(after)));
    damaged = undefined;
    await world.until(() => peer.hasLog(after));
  }
  assert(!fs.existsSync(world.path("mirror/evidence")));
});

test("only the log and the named data are published, whatever the mirror may read", async (t) => {
  const world = await World.create(t, ["0xS:**", "0xE:**"]);
  for (const key of ["0x001:public2", "0x001:private", "0x002:public:a"]) await world.cmtp("put", key, "SECRET");
  for (const channel of ["notices:private", "notices2"]) await world.cmtp("pub", channel, "SECRET");
  let mirror = await world.serve();
  const peer = await Peer.open(world, mirror);
  await world.until(() => peer.hasLog({ log: 0, size: 1 }));
  assert.deepEqual(await peer.catalog(), { node: world.did, logs: [0], cores: [] });
  await mirror.kill();

  mirror = await world.serve(["--state", "0x001:public", "--channel", "notices", "--public-for-ever"]);
  peer.connect(mirror.listen);
  const [events, values] = [await peer.channel("notices"), await peer.state("0x001:public")];
  await world.run("cmtp", ["batch", "0x001", "-"], { env: world.user, input: "put private SECRET\nput public:a open\n" });
  await world.cmtp("put", "0x001:public", "open");
  await world.cmtp("pub", "notices", "open");
  const checkpoint = await world.checkpoint();
  await world.until(async () => events.length > 0 && (await values.get("0xS:0x001:public")) && peer.hasLog(checkpoint));
  assert(await values.get("0xS:0x001:public:a"));
  assert.equal((await peer.catalog()).cores.length, 2);
  for (const core of peer.cores) assert.doesNotMatch((await blocksOf(core)).join(), /SECRET|private|public2|0x002/);
});

test("a restored node's second log is followed, with new cores", async (t) => {
  const world = await World.create(t, SCOPES);
  await world.cmtp("put", "0x001:color", "in the backup");
  await world.publish("notices", 2);
  await world.checkpoint();
  await world.run("cmtpd", ["backup", "backup"]);
  await world.cmtp("put", "0x001:color", "lost");
  await world.publish("notices", 3);
  const mirror = await world.serve(PUBLISHED);
  const peer = await Peer.open(world, mirror);
  const [events, values, first] = [await peer.channel("notices"), await peer.state("0x001"), await world.checkpoint()];
  await world.until(async () => events.length === 5 && (await values.get("0xS:0x001:color")) && peer.hasLog(first));

  await world.node.kill("SIGTERM");
  fs.rmSync(world.path("node"), { recursive: true });
  fs.renameSync(world.path("backup"), world.path("node"));
  await world.startNode();
  const second = await world.checkpoint();
  assert(second.log > 0);
  await world.until(async () => (await peer.catalog()).logs.includes(second.log) && peer.hasLog(second));
  const [newEvents, newValues] = [await peer.channel("notices", second.log), await peer.state("0x001", second.log)];
  await world.until(() => newEvents.length === 2);
  assert((await world.until(() => newValues.get("0xS:0x001:color"))).includes("in the backup"));
  assert((await values.get("0xS:0x001:color")).includes("lost"));
  assert.equal(events.length, 5);

  // The numbers jump, and the blocks do not.
  await world.publish("notices", 2);
  await world.until(() => newEvents.length === 4);
  const keeper = await world.keep(mirror.key, "keeper", ["--peer", mirror.listen]);
  for (const block of await blocksOf(newEvents)) {
    const path = `/channel/notices/${JSON.parse(block).sequence}`;
    assert.equal(String(await world.until(() => get(keeper, path))), String(block));
  }
  assert.equal(await get(keeper, "/channel/notices/3"), null);
  assert((await world.until(() => get(keeper, "/state/0xS:0x001:color"))).includes("in the backup"));
  for (const { log } of [first, second]) {
    fs.writeFileSync(world.path("key-list"), await get(keeper, `/log/${log}/key-list`));
    assert.match((await world.audit(`${keeper.http}/log/${log}`)).text, log === first.log ? /^sound/ : /^consistent.* 1 restore/);
  }
  assert(!mirror.hasExited, mirror.stderr);
});

/** Fetches a file from a keeper. Returns null if the keeper does not have it. */
async function get(keeper, path) {
  const response = await fetch(keeper.http + path);
  const body = Buffer.from(await response.arrayBuffer());
  return response.ok ? body : null;
}

/** Serves the results of `read` over HTTP, and returns the URL. */
async function serveFiles(world, read) {
  const server = http.createServer(async (request, response) => {
    const bytes = await read(request.url);
    response.writeHead(bytes ? 200 : 404).end(bytes);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  world.cleanups.push(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}
