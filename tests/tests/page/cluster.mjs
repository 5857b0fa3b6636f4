// The view of a cluster of three: cluster.mjs LINK SOCKET. It prints "complete", and expects a line once member 3 has stopped.
import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout } from "node:timers/promises";

import { caller } from "./http.mjs";
import { visit } from "./user.mjs";

const [link, socket] = process.argv.slice(2);
const page = await visit(link);

// A cosignature can arrive after its checkpoint was published.
async function refreshUntil(states) {
  for (;;) {
    // A change of leader fails a call.
    await caller(socket)("POST", "/0xS:echo", "hi").catch(() => {});
    await page.run(`document.querySelector("#view").replaceChildren(); dispatchEvent(new HashChangeEvent("hashchange"))`);
    while (!await page.run(`Boolean(document.querySelector("#view :is(h1, .note)"))`)) await setTimeout(50);
    if ((await page.texts("#view td .status")).join() === states.join()) return page.shows("A majority has the log", "#view");
  }
}

try {
  await page.shows("Calls", "nav [aria-current]");
  await page.go("cluster");
  assert.match(await refreshUntil(["Cosigned", "Cosigned", "Cosigned"]), /3 of 3 voters/);
  await page.assertSound();
  console.log("complete");
  await once(process.stdin, "data");
  process.stdin.destroy();
  assert.match(await refreshUntil(["Cosigned", "Cosigned", "No signature yet"]), /2 of 3 voters/);

  // Members are not independent witnesses.
  await page.go("node");
  await page.shows("You have only the node's word", "#view");
} finally {
  await page.close();
}
