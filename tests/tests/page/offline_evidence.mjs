// The optional inputs of verify.html: offline_evidence.mjs PAGE FILES
// FILES is a JSON object with the DIDs and the paths from standards/page.rs.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";

import { openVerifier } from "./offline_page.mjs";

const path = process.argv[2];
const { did, otherDid, proof, bare, old, roots, otherRoots, policy, keyList } = JSON.parse(process.argv[3]);
const stamp = `${proof}.stamp`;
const page = await openVerifier(path);

const element = id => `document.getElementById("${id}")`;
const click = id => page.after("click", () => page.run(`${element(id)}.click()`));
const remove = name => click(`${name}-remove`);
const toggleAccept = () => page.after("change", () => page.run(`${element("accept")}.click()`));
const enterCutoff = value => page.after("change", () => page.run(
  `Object.assign(${element("cutoff")}, { value: "${value}" }).dispatchEvent(new Event("change", { bubbles: true }))`));

async function add(name, file) {
  const { result: { objectId } } = await page.send("Runtime.evaluate", { expression: element(name) });
  return page.after("change", () => page.send("DOM.setFileInputFiles", { objectId, files: [file] }));
}

async function drop(selector, ...files) {
  const position = await page.run(`(it => {
    it.scrollIntoView();
    const { x, y } = it.getBoundingClientRect();
    return { x: x + 5, y: y + 5 };
  })(document.querySelector("${selector}"))`);
  return page.after("drop", async () => {
    for (const type of ["dragEnter", "dragOver", "drop"]) {
      await page.send("Input.dispatchDragEvent", { type, ...position, data: { items: [], files, dragOperationsMask: 1 } });
    }
  });
}

function write(name, content) {
  const file = join(dirname(path), name);
  writeFileSync(file, content);
  return file;
}

// Checks the result without the form, whose hints have many of the same words.
async function expect(action, verdict, { has = [], lacks = [] }) {
  const result = await action;
  const text = await page.run("document.querySelector('.result').innerText");
  assert.equal(result.verdict, verdict, text);
  assert.equal(result.foreign, 0, text);
  assert.equal(await page.run("document.querySelector('.banner.good') !== null"), verdict === "authentic", text);
  for (const part of has) assert.ok(text.includes(part), `${part} is not in ${text}`);
  for (const part of lacks) assert.ok(!text.includes(part), `${part} is in ${text}`);
}

async function plainCase() {
  await page.enter("node", did);
  await expect(drop("h1", stamp), null, { has: ["Choose the proof"] });
  await expect(page.choose(proof), "authentic", { has: ["The timestamp is not checked"] });
  await expect(page.choose(proof), "authentic", { lacks: ["imestamp", "Inputs of this check"] });
  assert.equal(await page.run(`${element("more")}.open`), false);
}

async function timestamps() {
  // [TSP-5]
  await expect(drop("h1", stamp, proof), "authentic", { has: ["The timestamp is not checked"], lacks: ["existed", "CN=tsa"] });
  await page.run("document.querySelector('#more summary').focus()");
  await page.press("Enter");
  for (const id of ["stamps", "stamps-remove", "roots", "policy", "keyList"]) {
    await page.press("Tab");
    assert.equal(await page.run("document.activeElement.id"), id);
  }
  const trusted = { has: ["The exchange existed no later than 20", "CN=tsa,O=Example"], lacks: ["not checked", "expired"] };
  await expect(drop("#roots-name", roots), "authentic", trusted);
  await expect(add("roots", otherRoots), "authentic, not timestamped", { has: ["Rejected", "is not trusted"], lacks: ["existed"] });
  await expect(add("roots", write("root.der", Buffer.from(readFileSync(roots, "utf8").split("-----")[2], "base64"))), "authentic", trusted);

  const file = JSON.parse(readFileSync(stamp, "utf8"));
  const reply = Buffer.from(file.stamps[0].reply, "base64");
  reply[reply.length - 1] ^= 1;
  file.stamps[0].reply = reply.toString("base64");
  const rejected = cause => ({ has: ["This timestamp shows nothing", cause], lacks: ["existed"] });
  await expect(add("stamps", write("changed.stamp", JSON.stringify(file))), "authentic, not timestamped", rejected("signature is invalid"));
  await expect(add("stamps", write("<img src=x>\u202e.stamp", "")), "authentic, not timestamped", rejected("<img src=x>U+202E.stamp"));
  await expect(page.choose(bare, stamp), "authentic, not timestamped", rejected("for another exchange"));

  // [TSP-6]
  const notes = ["no later than 2020-06-01 12:00:01 UTC", "expired at 2021-01-01 00:00:00 UTC", "The node's clock was wrong"];
  await expect(page.choose(old, `${old}.stamp`), "authentic", { has: notes });

  // A timestamp file leaves with its proof, unless it was chosen for the next.
  await expect(page.choose(bare), "authentic, not timestamped", { has: ["No timestamp file is added"], lacks: [".cmtp.stamp"] });
  await page.choose(stamp);
  await expect(page.choose(proof), "authentic", trusted);
  await expect(page.choose(proof, stamp, `${old}.stamp`), null, { has: ["Choose one proof"] });
  await page.choose(proof, stamp);
  await expect(remove("roots"), "authentic", { has: ["The timestamp is not checked"], lacks: ["existed"] });
  assert.equal(await page.run("document.activeElement.id"), "roots");
}

async function witnesses() {
  const text = readFileSync(policy, "utf8");
  const met = { has: ["Policy met", "Witness: notary"], lacks: ["That witnesses saw the same log"] };
  await expect(add("policy", write("windows.policy", `\ufeff${text.replaceAll("\n", "\r\n")}`)), "authentic", met);
  await expect(page.choose(bare), "authentic, not witnessed", { has: ["Policy not met"], lacks: ["notary"] });
  await expect(add("policy", write("none.policy", text.replace("quorum notary", "quorum none"))), "authentic", { has: ["requires no witness"], lacks: ["Policy met"] });
  await remove("policy");
}

async function unusableFiles() {
  await page.choose(proof, stamp);
  const large = write("large", Buffer.alloc(2 ** 23 + 1));
  for (const [name, label, cause] of [
    ["policy", "witness policy", "not a valid witness policy"],
    ["roots", "trusted timestamp certificates", "no usable certificate"],
    ["keyList", "newer key list", "not a key list"],
  ]) {
    const title = `Not checked: the ${label} can't be used`;
    for (const file of [stamp, write("empty", "")]) await expect(add(name, file), null, { has: [title, cause], lacks: ["orders"] });
    await expect(add(name, large), null, { has: [title, "larger than"] });
    assert.equal(await page.run(`${element(name)}.ariaInvalid`), "true");
    await expect(remove(name), "authentic", { lacks: [title] });
    assert.equal(await page.run(`${element(`${name}-error`)}.textContent`), "");
  }
}

async function dispute() {
  // [TSP-7]
  const declared = "The node declared the key stolen at 20";
  await expect(add("keyList", keyList), "consistent", { has: ["nothing proves that the seal is older", declared], lacks: ["existed"] });
  const times = ["It existed by 20", "before the key that sealed it was declared stolen at 20", "A thief may have had the key"];
  await expect(add("roots", roots), "consistent", { has: [...times, "not authentic", "You can choose to accept"] });
  await expect(toggleAccept(), "accepted", { has: [...times, "Accepted at your request", "two pounds"], lacks: ["Authentic"] });

  await expect(enterCutoff("2020-01-01"), "consistent", { has: ["nothing proves that the seal is older", "before 2020-01-01 00:00 UTC"] });
  await expect(enterCutoff("2099-01-01"), "consistent", {});
  await expect(page.choose(old, `${old}.stamp`), "consistent", {});
  await expect(enterCutoff("2021-01-01"), "accepted", { has: ["before the time that you gave, 2021-01-01"] });
  await page.choose(proof, stamp);
  await enterCutoff("");

  await expect(page.enter("peer", otherDid), "consistent", { has: ["not accepted, because the peer"] });
  await page.enter("peer", "");
  // The first line names the current log.
  const otherLog = write("other-log.policy", readFileSync(policy, "utf8").replace(/^log .*\n/, ""));
  await expect(add("policy", otherLog), "consistent", { has: ["not accepted, because it does not meet your witness policy"] });
  await expect(add("policy", policy), "accepted", { has: ["Policy met", "says the witness notary", declared] });

  await page.send("Emulation.setEmulatedMedia", { media: "print" });
  const printed = await page.run("document.body.innerText");
  assert.ok(!printed.includes("Remove") && /declared stolen\s+Yes/.test(printed), printed);
  for (const file of [proof, stamp, roots, policy, keyList]) {
    const digest = createHash("sha256").update(readFileSync(file)).digest("hex");
    assert.ok(printed.includes(`${basename(file)}\nSHA-256 ${digest}`), `${file} is not in ${printed}`);
  }
  await page.send("Emulation.setEmulatedMedia", { media: "" });

  await expect(remove("stamps"), "consistent", { has: ["nothing proves that the seal is older"] });
  await expect(add("stamps", stamp), "accepted", {});
  await expect(toggleAccept(), "consistent", { has: times });
  await toggleAccept();
  await expect(remove("roots"), "consistent", { lacks: ["existed"] });
  assert.equal(await page.run(`${element("accept")}.checked`), false);
}

try {
  for (const part of [plainCase, timestamps, witnesses, unusableFiles, dispute]) await part();
  page.assertNoIncidents();
} finally {
  await page.close();
}
