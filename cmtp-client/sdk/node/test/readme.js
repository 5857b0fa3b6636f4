// Runs the README's examples. A comment after `console.log` is the line that it must print.

import assert from "node:assert/strict";
import fs from "node:fs";

import { chat } from "./chat.js";
import { local, script, serve, source } from "./world.js";

/** Starts the API that the examples need, and returns the node's route to it. */
export async function routes() {
  return `[[route]]\napi = "llm"\nto = "${await serve(chat)}"`;
}

export async function runExamples(url) {
  const readme = fs.readFileSync(local("node_modules/cmtp/README.md"), "utf8");
  const examples = [...readme.matchAll(/^```js\n(.*?)^```/gms)].map(([, code]) => code);
  assert(examples.length >= 6);
  fs.copyFileSync(source("cmtp-server/demo/greeter.wasm"), local("greeter.wasm"));
  for (const code of examples) {
    const expected = [...code.matchAll(/console\.log.*; \/\/ (.*)/g)].map(([, line]) => line);
    assert.equal(await script(code, { CMTP_URL: url, OPENAI_API_KEY: "unused" }), expected.join("\n"));
  }
}
