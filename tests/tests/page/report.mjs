// Reads the page of `cmtp audit replay --html`: report.mjs PAGE PROOF
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { pathToFileURL } from "node:url";

import { assertHas, visit } from "./user.mjs";

const page = await visit(pathToFileURL(process.argv[2]).href);
try {
  const text = await page.run("document.body.innerText");
  assert.ok(text.startsWith("This page is a report, not evidence."), text);
  assertHas(text, "PATCH orders/v1/orders/8 → 200 OK", `{
  "eur": 1,
  "eur": 9007199254740993,
  "tags": [
    {},
    [],
    null
  ],
  "note": "<img src=x>\\"{,}\\u{202e}"
}`);
  assert.doesNotMatch(await page.run("document.body.textContent"), /\dT\d\d:/);
  assert.equal(await page.run("document.scripts.length"), 0);
  assert.deepEqual(await page.download("a[download]"), readFileSync(process.argv[3]));

  // The style sheet shortens an id, but a selection has all of it.
  const selected = await page.run(`getSelection().selectAllChildren(document.querySelector(".facts .id")), getSelection().toString()`);
  assert.match(selected, /^did:key:z6Mk\w{44}$/);
  await page.assertSound();
} finally {
  await page.close();
}
