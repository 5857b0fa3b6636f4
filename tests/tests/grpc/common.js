// The encoding that common.py describes.
const SERVICE = "grpc.testing.TestService";
const PATTERN = Buffer.from(Array.from({ length: 251 }, (_, index) => index));

const payload = (size) => Buffer.alloc(size, PATTERN);

function encode(plan) {
  if (plan === null) return Buffer.alloc(0);
  return Buffer.concat([Buffer.from(`${JSON.stringify(plan)}\n`), payload(plan.padding ?? 0)]);
}

function decode(message) {
  if (message.length === 0) return {};
  const end = message.indexOf("\n");
  const plan = JSON.parse(message.subarray(0, end));
  if (!message.subarray(end + 1).equals(payload(plan.padding ?? 0))) throw new Error("the request is damaged");
  return plan;
}

module.exports = { SERVICE, payload, encode, decode };
