// Prints what verify.html shows for each { file, node, peer, reader } in a JSON file: offline.mjs PAGE CASES
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import { openVerifier } from "./offline_page.mjs";

const page = await openVerifier(process.argv[2]);
try {
  const entered = { node: "", peer: "", reader: "" }, results = [];
  for (const test of JSON.parse(readFileSync(process.argv[3], "utf8"))) {
    for (const id of ["node", "peer", "reader"]) {
      if (entered[id] !== (test[id] ?? "")) await page.enter(id, entered[id] = test[id] ?? "");
    }
    const result = await page.choose(test.file);
    assert.equal(result.foreign, 0, result.text);
    results.push(result);
  }
  page.assertNoIncidents();
  console.log(JSON.stringify(results));
} finally {
  await page.close();
}
