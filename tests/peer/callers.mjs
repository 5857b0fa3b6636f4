// What `cmtp-caller.mjs` of docs/guides/nats-callers.md says of requests; as callers.py.
import { readFileSync } from "node:fs";
import { pathToFileURL } from "node:url";

const { Node } = await import(pathToFileURL(process.argv[2]));
const clock = Date.now;

function said(node, { subject, headers, payload, at }) {
  Date.now = at === undefined ? clock : () => at / 1000;
  try {
    return node.caller(subject, new Map(Object.entries(headers)), Buffer.from(payload, "hex"));
  } catch (error) {
    return `refused: ${error.message}`;
  }
}

const { node: did, services } = JSON.parse(readFileSync(0));
const answers = services.map((requests) => {
  const node = new Node(did);
  return requests.map((request) => said(node, request));
});
console.log(JSON.stringify(answers));
