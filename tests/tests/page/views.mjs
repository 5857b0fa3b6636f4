// Visits the views of a single node: views.mjs LINK SOCKET
import assert from "node:assert/strict";

import { caller } from "./http.mjs";
import { assertHas, MARKUP, visit } from "./user.mjs";

const [link, socket] = process.argv.slice(2);
const call = caller(socket);
await call("PUT", "/0xSW:0x001:color", "blue");
await call("PUT", "/0xSW:0x001:color", MARKUP);
await call("PUT", "/0xSW:0x001:size", "9");
await call("DELETE", "/0xSW:0x001:size");
await call("POST", "/0xRW:register:hello.mcom:0xS:0x001:color");
await Promise.all(Array.from({ length: 101 }, (_, number) => call("PUT", `/0xSW:0x002:k${100 + number}`, "x")));
for (let number = 1; number <= 22; number++) await call("POST", "/0xEW:alarms:kitchen", `event ${number}.`);

const page = await visit(link);
try {
  await page.shows("Log intact", "#health");
  await page.go("node");
  assertHas(await page.shows("Signed the same checkpoint", "#view"), "It only grew", "entries", "cmtp-witness/z6Mk");
  await page.assertSound();
  await page.go("cluster");
  await page.shows("This looks like a single node", "#view");

  // Opening a call fetches the log's proof.
  await page.go("calls");
  await page.shows("128 calls", "#count");
  await page.set("#method", "DELETE");
  await page.click("#calls li a");
  assertHas(await page.shows("under a checkpoint of", "#call"), "DELETE 0xSW:0x001:size → 200");

  // State has the live keys, and each key its versions.
  await page.go("state");
  await page.shows("0x001", ".choices");
  await page.click(".choices a");
  await page.shows("Keys below 0x001", "#view");
  assert.deepEqual(await page.texts("#view td:first-child"), ["0x001:color"]);
  await page.assertSound();
  await page.click("#view td a");
  await page.shows(MARKUP, "#view pre");
  await page.assertSound();
  await page.click("#view tbody tr:last-child a");
  await page.shows("blue", "#view pre");
  await page.go("state/0x002");
  await page.shows("0x002:k199", "#view");
  await page.click("#view .table > .button:not([hidden])");
  await page.shows("First page", "#view");
  assert.deepEqual(await page.texts("#view td:first-child"), ["0x002:k200"]);

  // A click on a pattern selects its wildcard, so that typing completes it.
  await page.go("targets");
  await page.shows("0xS:*:**", "#view");
  await page.run(`[...document.querySelectorAll("#view .link")].find(it => it.textContent === "0xS:*:**").click()`);
  await page.send("Input.insertText", { text: "0x001:color" });
  await page.press("Enter");
  assertHas(await page.shows("READ 0xS:0x001:color → 200", "#view article"), MARKUP);
  await page.submit("0xSW:0x001:color");
  await page.shows("This page only reads", "#view");

  await page.go("names");
  await page.shows("hello.mcom", "#view table");
  await page.submit("Hello.mcom");
  await page.shows("you", "#found");
  await page.assertSound();
  await page.click("#found a");
  await page.shows(MARKUP, "#view article");
  await page.go("names/free.mcom");
  await page.shows("free.mcom is free", "#found");
  await page.submit(MARKUP);
  await page.shows("<b>bold</b> is not a valid name", "#view");

  // A channel opens with its last events, and then shows new ones.
  await page.go("channels");
  await page.shows("0xE:alarms:**", "#view");
  await page.submit("alarms:kitchen");
  await page.shows("event 22.", ".events");
  assert.equal((await page.texts(".events pre")).at(-1), "event 3.");
  await call("POST", "/0xEW:alarms:kitchen", MARKUP);
  await page.shows(MARKUP, ".events");
  await page.click(".events + button");
  await page.shows("event 1.", ".events");
  await page.assertSound();

  await page.go("channels/secret");
  assertHas(await page.shows("You may not read 0xE:secret", "#view"), "cmtpd grant --to did:key:");
} finally {
  await page.close();
}
