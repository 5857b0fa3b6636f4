// The example page, as a customer uses it.
import assert from "node:assert/strict";
import { createHash, X509Certificate } from "node:crypto";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";

import { assertHas, MARKUP } from "../../tests/page/user.mjs";
import { customer, ORIGIN, Shop, until } from "./shop.mjs";

const QUIET_SECONDS = Number(process.env.CMTP_QUIET_SECONDS ?? 90);

test("a customer logs in, orders, saves the proof and follows the orders", async t => {
  const shop = await Shop.open(t), user = await customer(t), did = await user.did();
  assert.match(did, /^did:key:z6Mk\w+$/);
  assert.deepEqual(await user.texts("#node"), [shop.did]);
  await user.order(2);
  assertHas(await user.shows("The order failed", "#order-error"), "403", "permit your identity");
  await user.check("not-permitted");

  await user.join(shop);
  await user.ordered(2, "Green, please");
  const proof = await user.saveProof();
  assert.equal(proof.name, "order.cmtp");
  assertHas(shop.verify(proof, did), "authentic", "signed by caller", "shop:orders:create");
  const loaded = shop.served.reduce((sum, it) => sum + it.bytes, 0);
  t.diagnostic(`the page has loaded ${loaded} bytes with gzip, in ${shop.served.length} files`);
  assert.ok(loaded <= 1_000_000, JSON.stringify(shop.served));

  shop.publish(MARKUP, "x".repeat(200));
  await user.ordered(1, MARKUP);
  await user.lists("2 boxes: Green, please", MARKUP, "x".repeat(200), `1 box: ${MARKUP}`);
  assert.deepEqual(await user.texts("#feed span *"), []);
  await user.check("ordered");

  await user.order(9);
  assertHas(await user.shows("The order failed", "#order-error"), "409", "out of stock");
  assertHas(shop.verify(await user.saveProof(), did), "authentic", "409");
  await user.check("out-of-stock");
});

test("the keyboard is enough, and a double click orders once", async t => {
  const shop = await Shop.open(t), user = await customer(t);
  await user.join(shop);
  await user.reload();
  await user.shows("New orders appear here");
  await user.press("Tab");
  await user.type("3");
  await user.press("Enter");
  await user.lists("3 boxes");
  await until("the form is ready", () => user.run(`!document.querySelector("#send").ariaDisabled`));
  // Both clicks are in one task, so the first order can't have ended.
  await user.run(`["#send", "#send"].forEach(it => document.querySelector(it).click())`);
  await until("the form is ready", () => user.run(`!document.querySelector("#send").ariaDisabled`));
  shop.publish("end");
  await user.lists("3 boxes", "3 boxes", "end");
  assert.equal(shop.countOrders(), 2);
});

test("a reload and a restart of the node need no new login, and lose no event", async t => {
  const shop = await Shop.open(t), user = await customer(t), did = await user.join(shop);
  const sessions = () => shop.sessions().filter(it => JSON.stringify(it).includes(did)).map(it => it.grant);
  const before = sessions(), events = ["1 box"];
  assert.ok(before.length === 1 && before[0], JSON.stringify(shop.sessions()));
  await user.ordered(1);
  await user.reload();
  assert.equal(await user.did(), did);
  await user.lists(...events);

  for (const [signal, qty] of [["SIGTERM", 2], ["SIGKILL", 3]]) {
    await shop.stop(signal);
    await shop.start();
    shop.publish(`after ${signal}`);
    await user.ordered(qty);
    events.push(`after ${signal}`, `${qty} boxes`);
    await user.lists(...events);
    assertHas(shop.verify(await user.saveProof(), did), "authentic", "signed by caller");
  }
  assert.deepEqual(sessions(), before);
  assert.equal(shop.countOrders(), 3);
  await user.assertSound();
});

test("the page reports a node that is down, and tries again", async t => {
  const shop = await Shop.open(t);
  await shop.stop("SIGTERM");
  const user = await customer(t);
  assertHas(await user.shows("You are not logged in", "#account-error"), "localhost:8443");
  await user.check("unreachable");
  await shop.start();
  await user.tap("#login");
  await user.join(shop);

  await shop.stop("SIGKILL");
  await user.order(2);
  await until("the order fails", async () => (await user.texts("#order-error"))[0]);
  assert.equal(await user.placeOf("#proof"), null);
  await user.check("order-unreachable");
  await shop.start();
  await user.ordered(3);
  await user.lists("3 boxes");
  assert.equal(shop.countOrders(), 1);
});

test("a page with HTTPS reaches a node with HTTPS", async t => {
  const tls = 'cert = "cert.pem"\nkey = "key.pem"', origin = "https://shop.test:8000";
  const shop = await Shop.open(t, { host: "shop.test", configure: it => it.replace("plain = true", tls).replace(ORIGIN, origin) });
  const key = new X509Certificate(shop.read("cert.pem")).publicKey.export({ type: "spki", format: "der" });
  const user = await customer(t, origin, { flags: [`--ignore-certificate-errors-spki-list=${createHash("sha256").update(key).digest("base64")}`] });
  const did = await user.join(shop);
  await user.ordered(2);
  assertHas(shop.verify(await user.saveProof(), did), "authentic", "signed by caller");
});

test("another origin, another node or a URL without a DID gets no session", async t => {
  const shop = await Shop.open(t), before = shop.sessions(), user = await customer(t, "about:blank");
  const rejections = [];
  user.on("Network.webSocketFrameError", ({ errorMessage }) => rejections.push(errorMessage));
  await user.send("Network.enable");
  await user.navigate("http://127.0.0.1:8000");
  assertHas(await user.shows("You are not logged in", "#account-error"), "cors");
  assertHas(rejections.join(), "403");
  await user.check("foreign-origin");

  const stranger = shop.run("cmtp", "id", "show");
  for (const [url, cause] of [[`cmtp://${stranger}@localhost:8443`, stranger], ["cmtp://localhost:8443", "DID"]]) {
    writeFileSync(shop.path("site/node.txt"), url);
    await user.navigate(ORIGIN);
    assertHas(await user.shows("You are not logged in", "#account-error"), cause);
  }
  assert.deepEqual(shop.sessions(), before);
});

test("the key cannot be exported", async t => {
  await Shop.open(t);
  const user = await customer(t);
  await user.did();
  const keys = await user.run(`(${exportStoredKeys})()`);
  assert.deepEqual(keys, [{ algorithm: "Ed25519", extractable: false, exports: ["InvalidAccessError", "InvalidAccessError"] }]);
});

test("two tabs that start at once get one key", async t => {
  const shop = await Shop.open(t);
  for (let round = 0; round < 3; round++) {
    await t.test(`round ${round}`, async t => {
      const waiting = [];
      shop.hold = async path => path === "/node.txt" && new Promise(resolve => waiting.push(resolve) === 2 && waiting.forEach(it => it()));
      const user = await customer(t), first = user.rememberTab();
      await user.openTab(ORIGIN);
      const did = await user.did();
      first();
      assert.equal(await user.did(), did);
      assert.equal((await user.run(`(${exportStoredKeys})()`)).length, 1);
      shop.hold = async () => {};
      await user.reload();
      assert.equal(await user.did(), did);
    });
  }
});

test("a browser without Ed25519 or storage gets an error, and no weaker key", async t => {
  const shop = await Shop.open(t), before = shop.sessions();
  const withoutEd25519 = `for (const name of ["generateKey", "importKey"]) {
    const real = SubtleCrypto.prototype[name];
    SubtleCrypto.prototype[name] = function (...values) {
      const isEd25519 = values.some(it => /^ed25519$/i.test(it?.name ?? it));
      return isEd25519 ? Promise.reject(new DOMException("Algorithm: Unrecognized name", "NotSupportedError")) : real.apply(this, values);
    };
  }`;
  const without = name => `Object.defineProperty(window, "${name}", { value: undefined })`;
  const cases = {
    "no-ed25519": { source: withoutEd25519, cause: /Ed25519/ },
    "no-https": { url: "http://shop.test:8000", cause: /HTTPS/i },
    "no-indexeddb": { source: without("indexedDB"), cause: /stor/i },
    "no-local-storage": { source: without("localStorage"), cause: /stor/i },
    "site-data-blocked": { preferences: { profile: { default_content_setting_values: { cookies: 2 } } }, cause: /stor/i },
  };
  for (const [name, { source = "", url = ORIGIN, preferences, cause }] of Object.entries(cases)) {
    await t.test(name, async t => {
      const user = await customer(t, "about:blank", { preferences });
      await user.send("Page.addScriptToEvaluateOnNewDocument", { source });
      await user.navigate(url);
      assert.match(await user.shows("You are not logged in", "#account-error"), cause);
      await user.check(name);
      if (name === "no-ed25519") assert.deepEqual(await user.run(`(${exportStoredKeys})()`), []);
    });
  }
  assert.deepEqual(shop.sessions(), before);
});

test("the subscription of a frozen tab resumes without a gap", async t => {
  const shop = await Shop.open(t), user = await customer(t);
  await user.join(shop);
  shop.publish("before");
  await user.lists("before");
  await user.send("Page.setWebLifecycleState", { state: "frozen" });
  shop.publish("frozen");
  await until("the node has closed the tunnel", async () => await shop.countConnections() === 0);
  shop.publish("disconnected");
  await user.send("Page.setWebLifecycleState", { state: "active" });
  await user.send("Page.bringToFront");
  shop.publish("after");
  await user.lists("before", "frozen", "disconnected", "after");
  await user.ordered(2);
});

test("a hidden tab keeps its connection and its subscription", async t => {
  const shop = await Shop.open(t);
  // Timers then run once a minute after 10 seconds, and not only after 5 minutes.
  const user = await customer(t, "about:blank", { flags: ["--enable-features=IntensiveWakeUpThrottling:grace_period_seconds/10"] });
  let tunnels = 0;
  user.on("Network.webSocketHandshakeResponseReceived", () => tunnels++);
  await user.send("Network.enable");
  await user.navigate(ORIGIN);
  await user.join(shop);
  const hidden = user.rememberTab(), before = tunnels;
  await user.openTab("about:blank");
  hidden();
  await until("the tab is hidden", () => user.run("document.hidden"));
  shop.publish("hidden");
  await pause(QUIET_SECONDS * 1000);
  shop.publish("still hidden");
  await user.lists("hidden", "still hidden");
  assert.equal(tunnels, before);
});

test("a page uses State", async t => {
  const shop = await Shop.open(t), user = await customer(t);
  shop.permit(await user.did(), ["0xS:0x001", "0xE:0xS:0x001"]);
  const results = await user.script(shop, async (cmtp, node) => {
    const text = bytes => new TextDecoder().decode(bytes), watch = await node.state.watch("0x001:color").ready();
    const version = await node.state.put("0x001:color", "blue", { ifVersion: 0 });
    const conflict = await node.state.put("0x001:color", "red", { ifVersion: 0 }).catch(it => it instanceof cmtp.Rejected && it.status);
    const value = await node.state.get("0x001:color");
    const large = Uint8Array.from({ length: 500_000 }, (_, index) => index % 251);
    await node.state.put("0x001:large", large);
    const { data } = await node.state.get("0x001:large");
    let watched;
    for await (watched of watch) if (watched.type === "put") break;
    return [text(value.data), value.version === version, conflict, text(watched.data), data.join() === large.join()];
  });
  assert.deepEqual(results, ["blue", true, 412, "blue", true]);
  assert.equal(shop.run("cmtp", "get", `cmtp://${shop.did}@127.0.0.1/0x001:color`, "--token",
    shop.run("cmtpd", "grant", "--to", shop.run("cmtp", "id", "show"), "--read", "0xS:**")), "blue");
});

test("a page verifies proofs, and loads the verifier only then", async t => {
  const shop = await Shop.open(t), user = await customer(t), did = await user.join(shop);
  const modules = () => new Set(shop.served.map(it => it.path).filter(it => it.endsWith(".wasm"))).size;
  await user.ordered(2);
  const proof = await user.saveProof();
  assert.equal(modules(), 1);
  const results = await user.script(shop, async (cmtp, node, bytes, place) => {
    const proof = Uint8Array.from(bytes), changed = proof.with(place, bytes[place] ^ 1), asked = "shop/orders/create";
    const reason = async (...values) => {
      try {
        await cmtp.verify(...values);
      } catch (error) {
        return error instanceof cmtp.VerificationError ? error.reason : String(error);
      }
    };
    const { caller, status, body } = await cmtp.verify(proof, { node: node.did, asked, data: '{"qty":2,"note":""}' });
    return [caller, status, JSON.parse(new TextDecoder().decode(body)).status,
      await reason(changed, { node: node.did }), await reason(proof, { node: node.caller }), await reason(proof, { node: node.did, asked, data: "{}" })];
  }, [...proof], proof.indexOf("accepted"));
  assert.deepEqual(results, [did, 200, "accepted", "invalid", "invalid", "mismatch"]);
  assert.equal(modules(), 2);
});

// Runs in the page. Tries to export each private key in its databases.
async function exportStoredKeys() {
  const result = request => new Promise((resolve, reject) => Object.assign(request, { onsuccess: () => resolve(request.result), onerror: reject }));
  const keysIn = value => value instanceof CryptoKey ? [value] : value && typeof value === "object" ? Object.values(value).flatMap(keysIn) : [];
  const keys = [];
  for (const { name } of await indexedDB.databases()) {
    const database = await result(indexedDB.open(name));
    for (const store of database.objectStoreNames) keys.push(...keysIn(await result(database.transaction(store).objectStore(store).getAll())));
  }
  return Promise.all(keys.filter(it => it.type !== "public").map(async key => ({
    algorithm: key.algorithm.name,
    extractable: key.extractable,
    exports: await Promise.all(["pkcs8", "jwk"].map(format => crypto.subtle.exportKey(format, key).then(() => "exported", it => it.name))),
  })));
}
