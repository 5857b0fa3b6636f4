// `verify` on the specification's vectors and on proofs from `cmtp`. The native library is absent, unless
// native-verify.test.js imports this file.

import assert from "node:assert/strict";
import fs from "node:fs";
import { test } from "node:test";
import { pathToFileURL } from "node:url";

import { identity, install, local, run, script, Server, vectors } from "./world.js";

const isNative = import.meta.url.endsWith("?native");
const { connect, CmtpError, UsageError, VerificationError, verify } = await (await install({ isNative }))("cmtp");
if (isNative) fs.rmSync(local("node_modules/cmtp/lib/verifier.wasm"));
const BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz";
const VERDICTS = { invalid: "invalid", "not-authentic": "consistent", "needs-newer-version": "needs a newer version" };

/** Returns the verdict as the vectors name it. */
function verdict(input, pin) {
  try {
    return { verdict: "authentic", status: verify(Buffer.from(input, "hex"), { node: didOf(pin) }).status };
  } catch (error) {
    assert(error instanceof VerificationError, error);
    // These vectors are for a decoder, which rejects the parts of a newer version.
    return { verdict: { ...VERDICTS, "needs-newer-version": "invalid" }[error.reason] };
  }
}

/** Encodes an Ed25519 key as a did:key. */
function didOf(key) {
  let text = "";
  for (let rest = BigInt(`0xed01${key}`); rest > 0; rest /= 58n) text = BASE58[Number(rest % 58n)] + text;
  return `did:key:z${text}`;
}

// [RCP-17] [RCP-18] [STO-11]
test("the verdict vectors get their verdicts", () => {
  for (const it of vectors("verdict", "verdict")) {
    let found;
    try {
      const keyList = it.keyList ? Buffer.from(it.keyList, "hex") : undefined;
      const { method, api, path } = verify(Buffer.from(it.input, "hex"), { node: didOf(it.pin), keyList });
      found = ["authentic", method ? `${method} ${api}${path}` : null];
    } catch (error) {
      found = [VERDICTS[error.reason], null];
    }
    assert.deepEqual(found, [it.verdict, it.request], it.comment);
  }
});

/** [RCP-21] A message that violates its process is at most consistent. */
function combined(seal, process) {
  return seal === "authentic" && process === "not" ? "consistent" : seal;
}

test("the stored vectors get their verdicts", () => {
  const cases = vectors("stored", "stored");
  const { pin: anyPin } = cases.find((it) => it.pin);
  const seen = new Set();
  // `verify` always has a pin, and never a policy for witnesses.
  for (const it of cases.filter((it) => !it.policy && (it.pin || it.verdict === "invalid"))) {
    const expected = it.pin ? combined(it.pinnedVerdict, it.process) : "invalid";
    const status = expected === "authentic" ? { status: it.status } : {};
    assert.deepEqual(verdict(it.input, it.pin ?? anyPin), { verdict: expected, ...status }, `${it.tcId}: ${it.comment}`);
    seen.add(expected);
  }
  assert.equal(seen.size, 3);
});

test("the forwarded vectors get their verdicts", () => {
  const cases = vectors("mesh", "forwarded").filter((it) => it.pin);
  assert(cases.length > 10);
  for (const it of cases) {
    const expected = it.result === "invalid" ? "invalid" : combined(it.verdict, it.process);
    assert.equal(verdict(it.input, it.pin).verdict, expected, `${it.tcId}: ${it.comment}`);
  }
});

test("a proof must be from the node, intact, and for the request", async () => {
  const [server, me] = await Promise.all([new Server("node").start(), identity()]);
  await run("cmtp", ["login", server.url, "--yes"]);
  await run("cmtp", ["call", `${server.url}/0xS:echo`, "--data", "hé", "--save", "hi.cmtp"]);
  const [file, node] = [local("hi.cmtp"), server.did];
  const { time, id, ...proven } = verify(file, { node, asked: "0xS:echo", data: "hé", by: me });
  assert.deepEqual(proven, { node, caller: me, target: "0xS:echo", status: 200, isCut: false, caveats: [], request: Buffer.from("hé"), body: Buffer.from("hé") });
  assert(time instanceof Date && time.getTime() > 0);
  const bytes = fs.readFileSync(file);
  assert.equal(verify(new Uint8Array(bytes), { node, asked: "0xS:echo", data: "hé", id }).id, id);

  const changed = Buffer.from(bytes.toString("latin1").replaceAll("h\xc3\xa9", "H\xc3\xa9"), "latin1");
  for (const [proof, options, reason] of [
    [changed, {}, "invalid"],
    [bytes.subarray(0, -1), {}, "invalid"],
    [new Uint8Array(), {}, "invalid"],
    [bytes, { node: me }, "invalid"],
    [bytes, { peer: me }, "not-authentic"],
    [bytes, { asked: "0xS:time" }, "mismatch"],
    [bytes, { asked: "0xS:echo", data: "ho" }, "mismatch"],
    [bytes, { asked: "0xS:echo", data: "hé", by: node }, "mismatch"],
    [bytes, { asked: "0xS:echo", data: "hé", fields: { accept: "text/plain" } }, "mismatch"],
  ]) {
    assert.throws(() => verify(proof, { node, ...options }), { name: "VerificationError", reason }, JSON.stringify(options));
  }
  for (const options of [undefined, {}, { node: "" }, { node, ask: "0xS:time" }, { node, data: "ho" }, { node, keyList: bytes }]) {
    assert.throws(() => verify(bytes, options), UsageError);
  }
  assert.equal(verify(pathToFileURL(file), { node }).id, id);
  assert.throws(() => verify(local("missing.cmtp"), { node }), { code: "ENOENT" });
});

test("a large proof is in memory only beside its bodies", { skip: !isNative }, async () => {
  const server = await new Server("large").start();
  const env = { CMTP_HOME: local("large-home") };
  await identity("large-home");
  fs.writeFileSync(local("body"), Buffer.alloc(10_000_000));
  for (const [file, data] of [["small.cmtp", "hi"], ["large.cmtp", "@body"]]) {
    await run("cmtp", ["call", `${server.url}/0xS:echo`, "--login", "--data", data, "--save", file], env);
  }
  const growth = await script(`
    import fs from "node:fs";
    import { verify } from "cmtp";
    const [before, after] = ["small.cmtp", "large.cmtp"].map((file) => {
      verify(file, { node: "${server.did}" });
      return /VmHWM:\\s*(\\d+)/.exec(fs.readFileSync("/proc/self/status", "utf8"))[1] * 1024;
    });
    console.log(after - before);
  `);
  assert(Number(growth) < 2.9 * fs.statSync(local("large.cmtp")).size, growth);
});

test("only connect needs the native library", { skip: isNative }, async () => {
  await assert.rejects(connect(), (error) => error instanceof CmtpError && /can't load cmtp's native library/.test(error.message));
});
