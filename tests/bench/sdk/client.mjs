// A client of sdk.py:  client.mjs cmtp URL,  or  client.mjs grpc ADDRESS CERTIFICATE
// For each line of input, it calls for that many seconds, and prints the number of calls and the time.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";

const IN_FLIGHT = 64;
const [stack, address, certificate] = process.argv.slice(2);
// For gRPC, the bytes are field 1 of a message.
const BODY = Buffer.from([...(stack === "grpc" ? [0x0a, 0x80, 0x02] : []), ...Array(256).keys()]);

async function cmtpCall() {
  const { connect } = await import("cmtp");
  const node = await connect(address, { login: true });
  return async (body) => (await node.call("0xS:echo", body)).body;
}

function grpcCall() {
  // Only require() looks in NODE_PATH.
  const grpc = createRequire(import.meta.url)("@grpc/grpc-js");
  const client = new grpc.Client(address, grpc.credentials.createSsl(readFileSync(certificate)));
  const same = (bytes) => bytes;
  return (body) =>
    new Promise((resolve, reject) => {
      client.makeUnaryRequest("/bench.Echo/Echo", same, same, body, (error, reply) => (error ? reject(error) : resolve(reply)));
    });
}

const call = stack === "grpc" ? grpcCall() : await cmtpCall();
for await (const seconds of createInterface({ input: process.stdin })) {
  const begun = performance.now();
  const end = begun + 1000 * Number(seconds);
  let calls = 0;
  const work = async () => {
    for (; performance.now() < end; calls++) {
      if (!BODY.equals(await call(BODY))) throw new Error("the echo differs");
    }
  };
  await Promise.all(Array.from({ length: IN_FLIGHT }, work));
  console.log(JSON.stringify([calls, (performance.now() - begun) / 1000]));
}
