// Verifies NATS requests with the Node.js package, like callers.py.
import { readFileSync } from "node:fs";

import { VerificationError } from "../../cmtp-client/sdk/node/lib/errors.js";
import { requireCaller } from "../../cmtp-client/sdk/node/lib/nats.js";

const clock = Date.now;

function result(signed, { subject, headers, payload, at }) {
  Date.now = at === undefined ? clock : () => at / 1000;
  try {
    const { messageId, deadline, ...rest } = signed.verify(subject, new Map(Object.entries(headers)), Buffer.from(payload, "hex"));
    return { ...rest, "message-id": messageId, deadline: String(Math.round(deadline * 1000)) };
  } catch (error) {
    if (!(error instanceof VerificationError)) throw error;
    return { error: error.message };
  }
}

const { node, services } = JSON.parse(readFileSync(0));
const results = services.map((requests) => {
  const signed = requireCaller({ node });
  return requests.map((request) => result(signed, request));
});
console.log(JSON.stringify(results));
