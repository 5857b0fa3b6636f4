// Runs one job of waits_rows.py with the Node.js package, and prints its time from the connection on.
//   library.mjs JOB TARGET [FILE]

import { readFileSync } from "node:fs";
import { connect, verify } from "cmtp";

const [job, target, file] = process.argv.slice(2);
const N = Number(process.env.N);
const DATA = file ? readFileSync(file) : undefined;

async function repeat(step) {
  const results = [];
  while (results.length < N) results.push(await step());
  return results;
}

async function take(events, handle = async () => {}) {
  const results = [];
  for await (const event of events) {
    results.push(event.data);
    await handle(event, results.length);
    if (results.length === N) break;
  }
  return results;
}

const JOBS = {
  call: async (node) => [(await node.call(target, DATA)).body],
  calls: (node) => repeat(async () => (await node.call(target)).body),
  put: async (node) => [await node.state.put(target, DATA)],
  get: async (node) => [(await node.state.get(target)).data],
  async batch(node) {
    const changes = Array.from({ length: N }, (_, number) => ({ key: `item${number}`, data: "x" }));
    await node.state.batch(target, changes);
    return changes.map((change) => change.key);
  },
  list: async (node) => (await node.state.list(target)).map((row) => row.key),
  history: async (node) => (await node.state.history(target)).map(() => "version"),
  async watch(node) {
    for await (const update of node.state.watch(target)) console.log(update.type, String(update.data));
  },
  lines: (node) => node.publishAll(target, Array(N).fill("item")),
  publish: (node) => repeat(() => node.publish(target, "item")),
  subscribe: (node) => take(node.subscribe(target, { start: "first" })),
  async relay(node) {
    await node.publish(target, "item");
    return take(node.subscribe(target, { start: "first" }), (_, count) => count < N && node.publish(target, "item"));
  },
  group(node) {
    const workers = node.group(target, process.env.NEW);
    return take(workers.subscribe(), (event) => workers.ack(event));
  },
  verify: () => [verify(target, { node: process.env.DID }).status],
};

const begun = performance.now();
const results = await JOBS[job](job === "verify" ? null : await connect());
console.error("took", (performance.now() - begun) / 1000);
process.stdout.write(Buffer.concat(results.map((it) => (it instanceof Uint8Array ? it : Buffer.from(`${it}\n`)))));
