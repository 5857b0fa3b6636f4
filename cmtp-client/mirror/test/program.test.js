// The command line, the names of tiles, and cases that a real node needs hours to produce.

import assert from "node:assert/strict";
import fs from "node:fs";
import { test } from "node:test";

import { addedTiles } from "../src/tiles.js";
import { Peer, blocksOf } from "./peer.js";
import { MIRROR, World } from "./world.js";

test("invalid command lines exit 2 and name the fix", async (t) => {
  const world = await World.create(t);
  const listen = ["--listen", "127.0.0.1:0"];
  const serve = ["serve", "--http", `http://${world.addresses.http}`, "--data", "other", ...listen];
  const notes = world.path("mirror/scratch/notes");
  fs.mkdirSync(world.path("mirror/scratch"), { recursive: true });
  fs.writeFileSync(notes, "");
  const running = await world.serve();
  assert(fs.existsSync(notes), "a file of the user was removed from --data");
  const rejects = async (args, pattern, env) => {
    const mirror = world.start(process.execPath, [MIRROR, ...args], { ...world.mirrorUser, ...env });
    assert.equal(await mirror.exitCode(), 2, mirror.stderr);
    assert.match(mirror.stderr, pattern);
  };
  await rejects([], /use serve or keep/);
  await rejects([...serve, "--nonsense"], /--nonsense.*see --help/);
  await rejects([...serve, `cmtp://${world.addresses.quic}`], /cmtpd did/);
  await rejects([...serve, "--http", "ftp://127.0.0.1"], /--http needs/);
  await rejects([...serve, "--interval", "soon"], /0.1 to 3600/);
  await rejects([...serve, "--peer", "4480"], /HOST:PORT/);
  await rejects([...serve, "--state", "0x001"], /add --public-for-ever/);
  await rejects([...serve, "--channel", "notices"], /add --public-for-ever/);
  await rejects([...serve, "--public-for-ever", "--channel", "audit"], /who called what/);
  for (const name of ["0xE:audit", "0xS:0x001", "@bank/rates", "**", ""]) {
    await rejects([...serve, "--public-for-ever", "--channel", name], /without opcode/);
  }
  await rejects([...serve, "--public-for-ever", "--state", "0x1"], /0x1/);
  await rejects([...serve, "--listen", running.listen], /cannot listen/);
  await rejects([...serve, "--data", "mirror"], /in use by another/);
  await rejects([...serve, `cmtp://did:key:z6MkOther@${world.addresses.quic}`], /use another directory/);
  await rejects(serve, /cmtp was not found/, { PATH: world.directory });
  await rejects(["keep", "abc", "--data", "copy"], /64 hexadecimal digits/);
  await rejects(["keep", running.key], /--data is missing/);
  // With the package, the next command would contact public servers.
  assert.throws(() => import.meta.resolve("hyperswarm"), "remove hyperswarm before running the tests");
  await rejects([...serve, "--swarm"], /npm install/);
  assert.match(await world.run(process.execPath, [MIRROR, "keep", "--help"]), /^Examples:/m);
  assert.equal(fs.statSync(world.path("mirror/cores")).mode & 0o777, 0o700);
});

test("expired events get placeholders, and a killed mirror leaves no process", async (t) => {
  const world = await World.create(t, ["0xS:0x001", "0xS:0x001:**", "0xE:0xS:0x001"]);
  await world.cmtp("put", "0x001:color", "blue");
  // This cmtp notes its process id. As `sub`, it prints a channel with gaps.
  const script = `#!/bin/sh
    echo $$ >>pids
    PATH=\${PATH#*:}
    [ "$1" = sub ] || exec cmtp "$@"
    printf '%s\\n' '{"sequence":2}' '{"sequence":5000}'
    exec sleep 600`;
  fs.mkdirSync(world.path("bin"));
  fs.writeFileSync(world.path("bin/cmtp"), script, { mode: 0o755 });
  world.mirrorUser.PATH = `${world.path("bin")}:${process.env.PATH}`;
  const mirror = await world.serve(["--channel", "notices", "--state", "0x001", "--public-for-ever"]);
  const peer = await Peer.open(world, mirror);
  const [events, values] = [await peer.channel("notices"), await peer.state("0x001")];
  await world.until(async () => events.length === 5000 && (await values.get("0xS:0x001:color")));
  for (const [index, block] of (await blocksOf(events)).entries()) {
    const sequence = index + 1;
    assert.deepEqual(JSON.parse(block), [2, 5000].includes(sequence) ? { sequence } : { sequence, expired: true });
  }
  await mirror.says(/events 3 to 4999 expired/);

  const pids = fs.readFileSync(world.path("pids"), "utf8").trim().split("\n");
  // A zombie has no executable.
  const alive = () => pids.filter((pid) => fs.existsSync(`/proc/${pid}/exe`));
  assert(alive().length >= 3, "sub, watch and door should run");
  await mirror.kill();
  await world.until(() => alive().length === 0);
});

test("a node cannot fill the disk by skipping event numbers", async (t) => {
  const world = await World.create(t);
  const script = `#!/bin/sh
    PATH=\${PATH#*:}
    [ "$1" = sub ] || exec cmtp "$@"
    printf '%s\\n' '{"sequence":1}' '{"sequence":1000000000000}'`;
  fs.mkdirSync(world.path("bin"));
  fs.writeFileSync(world.path("bin/cmtp"), script, { mode: 0o755 });
  world.mirrorUser.PATH = `${world.path("bin")}:${process.env.PATH}`;
  const mirror = await world.serve(["--channel", "notices", "--public-for-ever"]);
  await mirror.says(/more than 10000000 events before 1000000000000 expired/);
  const events = await (await Peer.open(world, mirror)).channel("notices");
  assert.deepEqual(JSON.parse(await events.get(0)), { sequence: 1 });
  assert.equal(events.length, 1);
});

test("a power cut loses no block that a peer has", (t) => cutPower(t, { swarm: false }));
test("a power cut loses no block that a swarm has", (t) => cutPower(t, { swarm: true }));

/** Takes the place of the package hyperswarm. It accepts peers on loopback, and prints its address. */
const SWARM = `
  import { EventEmitter } from "node:events";
  import net from "node:net";
  import SecretStream from "${import.meta.resolve("@hyperswarm/secret-stream")}";
  export default class extends EventEmitter {
    join() {
      const server = net.createServer((socket) => {
        const connection = new SecretStream(false, socket);
        connection.on("open", () => this.emit("connection", connection));
      });
      server.listen(0, "127.0.0.1", () => console.error("swarm on 127.0.0.1:" + server.address().port));
    }
  }`;

async function cutPower(t, { swarm }) {
  const world = await World.create(t, ["0xE:notices"]);
  // Notes how much of each write-ahead log is synced.
  const disk = `
    const fs = require("node:fs"), open = fs.promises.open;
    fs.promises.open = async (file, ...more) => {
      const handle = await open(file, ...more), sync = handle.sync;
      if (file.endsWith(".log")) handle.sync = async () => {
        const { size } = await handle.stat();
        await sync.call(handle);
        fs.appendFileSync("synced", file + " " + size + "\\n");
      };
      return handle;
    };`;
  fs.writeFileSync(world.path("disk.cjs"), disk);
  fs.writeFileSync(world.path("synced"), "");
  const hook = `export const resolve = (name, context, next) =>
    next(name === "hyperswarm" ? "${world.path("swarm.mjs")}" : name, context);`;
  fs.writeFileSync(world.path("swarm.mjs"), SWARM);
  fs.writeFileSync(world.path("hook.mjs"), hook);
  world.mirrorUser.NODE_OPTIONS = `--require ${world.path("disk.cjs")} --loader ${world.path("hook.mjs")}`;
  const args = ["--channel", "notices", "--public-for-ever"];
  const mirror = await world.serve(swarm ? [...args, "--swarm"] : args);
  const listen = swarm ? (await mirror.says(/swarm on (\S+)\n/))[1] : mirror.listen;
  const peer = await Peer.open(world, { key: mirror.key, listen });
  const events = await peer.channel("notices");
  await world.publish("notices", 3);
  await world.until(() => events.length === 3);
  assert.equal((await blocksOf(events)).length, 3);
  await mirror.kill();
  await world.node.kill();

  const synced = fs.readFileSync(world.path("synced"), "utf8").split("\n").map((line) => line.split(" "));
  for (const name of fs.readdirSync(world.path("mirror/cores/db")).filter((it) => it.endsWith(".log"))) {
    const sizes = synced.filter(([file]) => file.endsWith(name)).map(([, size]) => Number(size));
    fs.truncateSync(world.path(`mirror/cores/db/${name}`), Math.max(0, ...sizes));
  }
  const restarted = await world.serve(args);
  assert.equal(restarted.key, mirror.key);
  const late = await Peer.open(world, restarted);
  assert.ok(late.drive.version >= peer.drive.version);
  const kept = await late.channel("notices");
  await kept.update({ wait: true });
  assert.equal(kept.length, 3);
}

test("tiles are named as in C2SP tlog-tiles", () => {
  const names = (known, size) => [...addedTiles(known, size)].map((tile) => tile.name.slice("tile/".length));
  assert.deepEqual(names(5, 5), []);
  assert.deepEqual(names(0, 1), ["0/000.p/1", "entries/000.p/1"]);
  assert.deepEqual(names(255, 256), ["0/000", "entries/000", "1/000.p/1"]);
  assert.deepEqual(names(256, 257), ["0/001.p/1", "entries/001.p/1"]);
  assert.deepEqual(names(65_535, 65_536), ["0/255", "entries/255", "1/000", "2/000.p/1"]);
  const start = 1_234_067 * 256;
  assert.deepEqual(names(start, start + 8), ["0/x001/x234/067.p/8", "entries/x001/x234/067.p/8"]);
});
