// Stalls calls with one short message in each frame, in both directions:  short_frames.mjs DOOR_PORT
// Prints the bytes and the status of the stalled response, once it has been read.
import { once } from "node:events";
import http2 from "node:http2";
import { setTimeout } from "node:timers/promises";

const session = http2.connect(`http://127.0.0.1:${process.argv[2]}`, { maxSessionMemory: 1000 });
const headers = { ":method": "POST", "content-type": "application/grpc", te: "trailers" };
const call = (method) => session.request({ ...headers, ":path": `/test.Frames/${method}` });

const many = call("Many").end(Buffer.alloc(5));
let sent = 0;
for (let count = 0; count < 8; count++) {
  const stream = call("Stall");
  const send = () => stream.write(Buffer.alloc(5), () => send(sent++));
  send();
}
for (let before = -1; before < sent; await setTimeout(3000)) before = sent;

let bytes = 0;
many.on("data", (data) => (bytes += data.length));
const [[trailers]] = await Promise.all([once(many, "trailers"), once(many, "end")]);
console.log(bytes, trailers["grpc-status"]);
process.exit();
