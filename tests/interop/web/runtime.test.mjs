// The parts of the client that differ in a browser: the WebSocket, timers and storage.
import assert from "node:assert/strict";
import { test } from "node:test";

import { customer, ORIGIN, Shop } from "./shop.mjs";

test("one connection echoes more than the WebSocket buffers, before and after restarts", async t => {
  const shop = await Shop.open(t), user = await customer(t);
  shop.permit(await user.did(), ["0xS:echo"]);
  await user.script(shop, (_, node) => void (globalThis.node = node));
  const echo = size => user.run(`(async () => {
    const sent = Uint8Array.from({ length: ${size} }, (_, index) => index % 251);
    const { body } = await node.call("0xS:echo", sent, { timeout: 120_000 });
    return body.length === sent.length && body.every((byte, index) => byte === sent[index]);
  })()`);
  for (const signal of ["SIGKILL", "SIGTERM"]) {
    for (const size of [1, 4_000_000]) assert.equal(await echo(size), true);
    await shop.stop(signal);
    // This call waits for the node.
    const waiting = echo(2);
    await shop.start();
    assert.equal(await waiting, true);
  }
});

test("with full storage, a page logs in once and continues after a restart", async t => {
  // Unlike the example page, this file makes no connection of its own.
  const shop = await Shop.open(t), user = await customer(t, `${ORIGIN}/node.txt`);
  await user.run(`(() => {
    for (let size = 1 << 24, key = 0; size > 0; size >>= 1) {
      try { localStorage.setItem(key++, "x".repeat(size)); } catch { /* A smaller item may fit. */ }
    }
  })()`);
  const did = await user.script(shop, (_, node) => (globalThis.node = node).caller);
  shop.permit(did, ["0xS:echo"]);
  const echo = () => user.run(`node.call("0xS:echo", "hi", { timeout: 120_000 }).then(it => String(it.body))`);
  assert.equal(await echo(), "hi");
  await shop.stop("SIGKILL");
  await shop.start();
  assert.equal(await echo(), "hi");
  assert.equal(shop.sessions().filter(it => JSON.stringify(it).includes(did)).length, 1);
  assert.deepEqual(await user.run(`Object.keys(localStorage).filter(it => it.startsWith("cmtp"))`), []);
});
