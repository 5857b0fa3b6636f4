// The form of verify.html, and its policy: offline_form.mjs PAGE PROOF DID OTHER-DID
import assert from "node:assert/strict";
import { copyFileSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";

import { openVerifier } from "./offline_page.mjs";

const [path, proof, did, other] = process.argv.slice(2);
const page = await openVerifier(path);
function expect(result, verdict, text) {
  assert.equal(result.verdict, verdict, result.text);
  assert.ok(result.text.includes(text), `${text} is not in ${result.text}`);
}
try {
  // The DID never comes from the file.
  const dropped = await page.after("drop", async () => {
    for (const type of ["dragEnter", "dragOver", "drop"]) {
      await page.send("Input.dispatchDragEvent", { type, x: 400, y: 30, data: { items: [], files: [proof], dragOperationsMask: 1 } });
    }
  });
  expect(dropped, null, "Enter the node's DID");
  assert.ok(!(await page.run("document.querySelector('main').innerHTML + document.getElementById('node').value")).includes(did));

  expect(await page.enter("node", ` "${did.slice(0, 30)}\n${did.slice(30)}"\u200b`), "authentic", did);
  // No verdict outlasts the input that it is for.
  expect(await page.enter("node", did.slice(0, -1)), null, "Not a valid DID");
  expect(await page.enter("node", "did:key:z6Mk…"), null, "shortened");
  expect(await page.enter("node", "did:web:example.com"), null, "can't look up a domain");
  expect(await page.enter("node", other), "invalid", "did not sign it");

  expect(await page.after("hashchange", () => page.run(`location.hash = "did=${did}"`)), null, "A link filled in this form");
  expect(await page.after("click", () => page.run("document.getElementById('compared').click()")), "authentic", did);

  await page.send("Browser.setDownloadBehavior", { behavior: "allow", downloadPath: dirname(path), eventsEnabled: true });
  await new Promise(resolve => {
    page.on("Browser.downloadProgress", ({ state }) => state === "inProgress" || resolve());
    page.run("document.querySelector('#request button').click()");
  });
  const saved = readFileSync(join(dirname(path), "request-body.bin"));
  assert.ok(saved.includes("\u202e") && readFileSync(proof).includes(saved));

  expect(await page.enter("peer", "bank"), null, "Not a valid DID");
  await page.enter("peer", "");
  expect(await page.choose(path), "invalid", "not a CMTP proof");
  copyFileSync(proof, `${path}.cmtp.part`);
  expect(await page.choose(`${path}.cmtp.part`), null, "a stream that has no end");
  page.assertNoIncidents();

  // The policy allows no load and no markup.
  await assert.rejects(page.run("fetch('data:,')"), /Failed to fetch/);
  await assert.rejects(page.run("document.body.innerHTML = '<b>'"), /TrustedHTML/);
} finally {
  await page.close();
}
