// A service that speaks HTTP, on Node.js alone. Its node says who calls, and signs that with its key.
//
//     node http_service.mjs http://127.0.0.1:9433/.well-known/jwks.json [PORT]

import { createHash, createPublicKey, verify } from "node:crypto";
import { createServer } from "node:http";

const SERVICE = "0xS:greeter"; // the target of its route
const SIGNED = ["@method", "@path", "@query", "content-digest", "cmtp-caller", "cmtp-service"]; // at least

let keys = new Map();
let looked = 0;

/** The node's key with this id. One that is new is looked up, once a second at most. */
async function keyOf(id) {
  if (!keys.has(id) && Date.now() - looked > 1_000) {
    looked = Date.now();
    const set = await (await fetch(process.argv[2])).json();
    keys = new Map(set.keys.map((key) => [key.kid, createPublicKey({ key, format: "jwk" })]));
  }
  if (!keys.has(id)) throw new Error("not signed by the node");
  return keys.get(id);
}

/** Returns a header's values as they are signed. With `;bs`, each is in base64 (RFC 9421 section 2.1.3). */
function joined(request, name, bs) {
  const values = request.headersDistinct[name] ?? [];
  return values.map((value) => (bs ? `:${Buffer.from(value, "latin1").toString("base64")}:` : value)).join(", ");
}

/** The DID of who calls; throws where it is not the node that says so. */
async function caller(request, body) {
  const { headers, method, url } = request;
  const parameters = (headers["signature-input"] ?? "").replace("cmtp=", "");
  const [path, query = ""] = url.split(/\?(.*)/s);
  const values = { "@method": method, "@path": path, "@query": `?${query}`, "@signature-params": parameters };
  const components = [...`${parameters.split(")")[0]} "@signature-params"`.matchAll(/"([^"]+)"(;bs)?/g)];
  const covered = components.map(([, name]) => name);
  const text = components.map(([id, name, bs]) => `${id}: ${values[name] ?? joined(request, name, bs)}`).join("\n");
  const signature = Buffer.from((headers.signature ?? "").replace("cmtp=", ""), "base64");
  const key = await keyOf(/keyid="([^"]+)"/.exec(parameters)?.[1]);
  const isSigned = verify(null, Buffer.from(text, "latin1"), key, signature);
  const required = "cmtp-peer" in headers ? [...SIGNED, "cmtp-peer"] : SIGNED; // the node that forwarded the call
  if (!isSigned || !required.every((name) => covered.includes(name))) throw new Error("not signed by the node");
  const digest = createHash("sha256").update(body).digest("base64");
  if (headers["content-digest"] !== `sha-256=:${digest}:`) throw new Error("signed for another body");
  const isOver = Date.now() / 1000 >= Number(/expires=(\d+)/.exec(parameters)[1]);
  if (headers["cmtp-service"] !== SERVICE || isOver) throw new Error("signed for another service, or too late");
  return headers["cmtp-caller"];
}

const server = createServer(async (request, response) => {
  const body = Buffer.concat(await request.toArray());
  response.setHeader("content-type", "text/plain");
  try {
    response.end(`Hello, ${await caller(request, body)}!\n`);
  } catch (error) {
    response.writeHead(403).end(`${error.message}\n`);
  }
});
server.listen(Number(process.argv[3] ?? 8080), "127.0.0.1", () => console.log(`greeter listens on ${server.address().port}`));
