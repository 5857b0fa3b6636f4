// Calls the shop with `fetch` and the `openai` package, and prints each word of a stream once it has arrived.
//
//   client.mjs door URL         with Node's own `fetch`
//   client.mjs package URL      with that of the package, which gets API_KEY

import assert from "node:assert/strict";

import { connect } from "cmtp";
import OpenAI from "openai";

const [way, url] = process.argv.slice(2);
const node = way === "package" ? await connect(url, { token: process.env.API_KEY }) : undefined;
const fetch = node?.fetchFor("orders") ?? globalThis.fetch;

// Unlike Node's own `fetch`, that of the package does not add this header.
const catalog = await fetch(`${url}/v1/catalog`, { headers: { "accept-encoding": "gzip" } });
assert.deepEqual([catalog.headers.get("content-encoding"), (await catalog.json()).length], ["gzip", 200]);
const order = await fetch(`${url}/v1/orders`, { method: "POST", headers: { "content-type": "application/json" }, body: '{"item":"tea"}' });
assert.deepEqual([order.status, await order.json()], [201, { item: "tea", id: 7 }]);
const missing = await fetch(`${url}/v1/errors/404`);
assert.deepEqual([missing.status, await missing.json()], [404, { detail: "as requested" }]);

const { completions } = new OpenAI({ baseURL: `${url}/v1`, apiKey: process.env.SHOP_KEY, fetch }).chat;
const question = { model: "small", messages: [{ role: "user", content: "Count" }] };
assert.equal((await completions.create(question)).choices[0].message.content, "One two drei 四");
for await (const chunk of await completions.create({ ...question, stream: true })) console.log(chunk.choices[0].delta.content);
await node?.close();
