// The sample shop of docs/quic/nats-services.md in Node.js.

import { connect } from "nats";

const client = await connect({ servers: "nats://127.0.0.1:4222" });
const service = await client.services.add({ name: "shop", version: "1.0.0" });
const requests = service.addEndpoint("create", { subject: "shop.orders.create" });
await client.flush();
console.log("shop is ready");
for await (const request of requests) {
  try {
    const { qty } = request.json();
    if (qty > 5) request.respondError(409, "out of stock", '{"left": 5}');
    else request.respond(`{"qty": ${Number(qty)}, "status": "accepted"}`);
  } catch {
    request.respondError(400, "expected an order");
  }
}
