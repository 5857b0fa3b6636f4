// Runs the README's examples. A comment after `console.log` is the line that it must print.

import assert from "node:assert/strict";
import fs from "node:fs";
import { pathToFileURL } from "node:url";

import { chat } from "./chat.js";
import { local, script, serve, source } from "./world.js";

let app;

/** Starts the APIs that the examples need, and returns the node's routes to them. */
export async function routes() {
  const [llm, orders] = await Promise.all([serve(chat), serve((request, response) => app(request, response))]);
  return `[[route]]\napi = "llm"\nto = "${llm}"\n[[route]]\napi = "orders"\nto = "${orders}"\nsign = true`;
}

export async function runExamples(url, jwks) {
  const readme = fs.readFileSync(local("node_modules/cmtp/README.md"), "utf8");
  const examples = [...readme.matchAll(/^```js\n(.*?)^```/gms)].map(([, code]) => code);
  assert(examples.length >= 7);
  fs.copyFileSync(source("cmtp-server/demo/greeter.wasm"), local("greeter.wasm"));
  fs.writeFileSync(local("node.jwks"), jwks);
  for (const example of examples) {
    const code = example.includes("export default app") ? await mount(example) : example;
    const expected = [...code.matchAll(/console\.log.*; \/\/ (.*)/g)].map(([, line]) => line);
    assert.equal(await script(code, { CMTP_URL: url, OPENAI_API_KEY: "unused" }), expected.join("\n"));
  }
}

/** Puts the example service behind the node, and returns a client of it. */
async function mount(example) {
  fs.writeFileSync(local("app.mjs"), example);
  process.chdir(local("."));
  app = (await import(pathToFileURL(local("app.mjs")))).default;
  return `import { connect } from "cmtp";
    const node = await connect();
    const init = { method: "POST", headers: { "content-type": "application/json" }, body: '{"item":"tea"}' };
    const { buyer, item } = await (await node.fetchFor("orders")("http://orders/v1/orders", init)).json();
    console.log(buyer === node.caller, item); // true tea`;
}
