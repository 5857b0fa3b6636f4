// Sends oversized, stalled and rapidly reset HTTP/2 requests: node hostile.mjs URL API-KEY
import assert from "node:assert/strict";
import { once } from "node:events";
import http2 from "node:http2";
import { setTimeout } from "node:timers/promises";

const [url, key] = process.argv.slice(2);
const authorization = `Bearer ${key}`;

function connect() {
  return http2.connect(url, { maxSendHeaderBlockLength: 1 << 20, maxSessionMemory: 1000 }).on("error", () => {});
}

// Resolves to the status, or to 0 if the door resets the stream or the connection.
function outcome(stream) {
  return new Promise((resolve) => {
    stream.on("response", (headers) => resolve(headers[":status"])).on("error", () => {});
    stream.on("close", () => resolve(0)).resume();
  });
}

const post = (session, more) => session.request({ ":method": "POST", authorization, ...more });

const large = Object.fromEntries(Array.from({ length: 10 }, (_, number) => [`x-${number}`, "a".repeat(10_000)]));
assert.ok([0, 431].includes(await outcome(connect().request({ authorization, ...large }))));
assert.equal(await outcome(post(connect(), { "content-length": 1 << 30 })), 413);
const unannounced = post(connect());
unannounced.write(Buffer.alloc(20 << 20));
assert.equal(await outcome(unannounced), 413);

// Together these uploads would need 800 MiB.
const stalled = connect();
await once(stalled, "connect");
const uploads = Array.from({ length: 200 }, () => post(stalled));
const part = Buffer.alloc(4 << 20);
const sent = uploads.map((stream) => Promise.race([outcome(stream), new Promise((done) => stream.write(part, done))]));
// Most of them wait for memory, so the door has all that it accepts once none has moved for a second.
for (let before = -1; stalled.socket.bytesWritten > before; await setTimeout(1000)) before = stalled.socket.bytesWritten;
await Promise.any(sent);
stalled.destroy();

for (let round = 0; round < 10; round++) {
  const session = connect();
  await once(session, "connect");
  const streams = Array.from({ length: 250 }, () => session.request({ authorization }, { endStream: true }));
  const outcomes = streams.map(outcome);
  await new Promise(setImmediate);
  for (const stream of streams) stream.close(http2.constants.NGHTTP2_CANCEL);
  await Promise.all(outcomes);
  session.destroy();
}
process.exit(0);
