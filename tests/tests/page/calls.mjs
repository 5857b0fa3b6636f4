// Finds and reads the calls of a door for orders_api.mjs: calls.mjs LINK SOCKET. Says "read" when the node may stop.
import assert from "node:assert/strict";

import { caller } from "./http.mjs";
import { assertHas, MARKUP, visit } from "./user.mjs";

const [link, socket] = process.argv.slice(2);
const call = caller(socket);
await call("POST", "/v1/orders?gzip", JSON.stringify({ note: MARKUP }));
await assert.rejects(call("GET", "/v1/orders/9?status=404"));
await assert.rejects(call("GET", "/v1/report?status=500"));
await call("DELETE", "/v1/orders/8");

const page = await visit(link);
const methods = async () => (await page.texts("#calls li .method")).join(" ");
try {
  await page.shows("5 calls. The door has 1 more", "#count");
  assert.equal(await methods(), "DELETE GET GET POST PATCH");
  await page.shows("Channels", `nav a[href="#/channels"][hidden]`);
  assert.deepEqual(await page.texts("nav a:not([hidden])"), ["Calls", "Targets", "State", "Node"]);
  const statuses = await Promise.all(["good", "open", "bad"].map(tone => page.texts(`#calls .status.${tone}`)));
  assert.deepEqual(statuses, [["204 No Content", "200 OK", "204 No Content"], ["404 Not Found"], ["500 Internal Server Error"]]);
  for (const duration of await page.texts(".took")) assert.match(duration, /^[\d.]+ (µs|ms|s)$/);
  for (const [filter, value, expected] of [
    ["#method", "GET", "GET GET"],
    ["#status", "2", "DELETE POST PATCH"],
    ["#status", "unverified", ""],
    ["#search", "Orders 404", "GET"],
    ["#search", "onerror", "POST"],
    ["#search", "zoë müller", "PATCH"],
    ["#search", "zoe@example.com", "PATCH"],
  ]) {
    await page.set(filter, value);
    assert.equal(await methods(), expected, value);
    await page.set(filter, "");
  }
  await page.assertSound();

  await page.click("#calls li:nth-child(4) a");
  const json = `{\n  "note": "${MARKUP}"\n}`;
  assertHas(await page.shows("under a checkpoint of", "#call"), json, "This browser verified");
  assertHas(await page.shows("bytes of gzip", "#call .response"), json);
  await page.assertSound();

  // A reload returns to the same call, with the same filters.
  await page.click("#calls li:first-child a");
  await page.shows("DELETE orders/v1/orders/8 → 204", "#call h1");
  await page.set("#method", "DELETE");
  await page.set("#search", "orders");
  await page.reload();
  await page.shows("1 of 5 calls", "#count");
  assert.equal(await page.run("document.querySelector('#search').value"), "orders");
  assertHas(await page.shows("under a checkpoint of", "#call"), "DELETE orders/v1/orders/8 → 204", "No body");
  const steps = await page.texts(".step small");
  assert.deepEqual(steps.map(it => it.split(" · ")[0]), ["0 origin", "1 admit", "2 dispatch", "3 serve", "4 commit", "seal"]);

  const id = await page.run("location.hash.split('/')[2]");
  for (const [part, expected] of [[id.slice(0, 5), ""], [id.slice(0, 6), "DELETE"], [id.toUpperCase(), "DELETE"]]) {
    await page.set("#search", part);
    assert.equal(await methods(), expected, part);
  }
  await page.send("Emulation.setFocusEmulationEnabled", { enabled: true });
  await page.send("Browser.grantPermissions", { permissions: ["clipboardReadWrite", "clipboardSanitizedWrite"] });
  await page.click(`#call .meta .copy[aria-label="Copy ${id}"]`);
  assert.equal(await page.run("navigator.clipboard.readText()"), id);
  assert.ok((await page.download(".verdict button")).includes("/v1/orders/8"));
  await page.assertSound();

  await page.shows("Log intact", "#health");
  console.log("read");
  await page.shows("Node unreachable", "#health");

  // A navigation from elsewhere can't use the tab's login, not even to prepare a reload.
  await page.navigate("about:blank");
  await page.navigate(`${new URL(link).origin}/#/answers/0xS:echo`);
  await page.shows("This tab is not logged in", "#notice");
  assert.equal(await page.run("location.hash"), "#/calls");
  await page.go("answers/0xS:echo");
  await page.reload();
  await page.shows("This tab is not logged in", "#notice");
  // Another site's window loses its handle on the tab.
  assert.equal((await fetch(new URL("/", link))).headers.get("cross-origin-opener-policy"), "same-origin");
} finally {
  await page.close();
}
