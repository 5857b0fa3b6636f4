// Three members, each a real process.

import assert from "node:assert/strict";
import dgram from "node:dgram";
import { once } from "node:events";
import net from "node:net";
import { test } from "node:test";

import { routes, runExamples } from "./readme.js";
import { identity, install, Server, take, until } from "./world.js";

const { connect, verify } = await (await install())("cmtp");
const config = await routes();
const members = new Map([[1, await new Server("first", config).start()]]);
const first = members.get(1);
await first.cmtpd("cluster", "init", "--address", await reserveAddress(), "--config", "first.toml");
await first.process.kill("SIGTERM");
await first.start();
for (const name of ["second", "third"]) {
  const [member, address] = [new Server(name, config), await reserveAddress()];
  // An election ends the invitation.
  const join = async () => member.cmtpd("cluster", "join", await first.cmtpd("cluster", "invite"), "--address", address, "--json");
  members.set(JSON.parse(await until(() => join().catch(() => {}))).id, await member.start());
}
const status = () => first.cmtpd("cluster", "status", "--json").then(JSON.parse, () => {});
await until(async () => (await status())?.members.filter((it) => it.role !== "learner").length === 3);
const url = `cmtp://${first.did}@${[...members.values()].map((it) => it.address).join()}`;
await identity();

test("the README's examples run against a cluster", async () => {
  await runExamples(url);
});

test("calls and a subscription continue when the leader stops", async () => {
  const node = await connect(url);
  const events = await node.subscribe("ticks").ready();
  await node.publish("ticks", "before");
  await members.get(await until(async () => (await status())?.leader)).process.kill("SIGTERM");
  assert.equal(await node.publish("ticks", "after"), 2n);
  assert.deepEqual((await take(events, 2)).map((it) => String(it.data)), ["before", "after"]);
  assert.equal(verify((await node.call("0xS:echo", "hi")).proof, { node: first.did }).status, 200);
});

/** Locks a port as `reserve_port` of the Rust tests does. It is below those that the kernel assigns. */
async function reserveAddress() {
  for (let port = 9680; ; port++) {
    const [lock, socket] = [net.createServer().unref(), dgram.createSocket("udp4")];
    try {
      await once(lock.listen(`\0cmtp-tests/port/${port}`), "listening");
      await once(socket.bind(port, "127.0.0.1"), "listening");
      return `127.0.0.1:${port}`;
    } catch (error) {
      if (error.code !== "EADDRINUSE") throw error;
    } finally {
      await once(socket.close(), "close");
    }
  }
}
