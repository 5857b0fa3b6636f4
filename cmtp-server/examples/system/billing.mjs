// The service billing, which only reads one of the node's headers. See docs/quic/nats-system.md.

import { connect } from "nats";

/** @type {Map<string, string>} The reply for each idempotency key. */
const charged = new Map();

/** @param {import("nats").ServiceMsg} request */
function charge(request) {
  const key = request.headers?.get("idempotency-key");
  if (!key) throw new Error("no idempotency key");
  if (!charged.has(key)) {
    const { cents } = /** @type {{ cents: number }} */ (request.json());
    console.log(`charged ${request.headers?.get("cmtp-for")} ${cents} cents`);
    charged.set(key, JSON.stringify({ invoice: charged.size + 1 }));
  }
  request.respond(charged.get(key));
}

const client = await connect({ servers: "nats://127.0.0.1:4222", user: "billing", pass: "demo" });
const service = await client.services.add({ name: "billing", version: "1.0.0" });
const requests = service.addEndpoint("charge", { subject: "billing.charge" });
await client.flush();
console.log("billing is ready");
for await (const request of requests) {
  try {
    charge(request);
  } catch {
    request.respondError(400, "expected an amount and an idempotency key");
  }
}
