// The service of server.py on @grpc/grpc-js, which cannot compress responses:  server.js PORT
const fs = require("node:fs");
const { devNull } = require("node:os");
const { setImmediate: immediate, setTimeout: sleep } = require("node:timers/promises");
const grpc = require("@grpc/grpc-js");
const { SERVICE, payload, decode } = require("./common.js");

const SERVING = Buffer.from([8, 1]);
const crashLog = process.env.CRASH_LOG ?? devNull;
let uploads = 0;

function echoed(call, name) {
  const metadata = new grpc.Metadata();
  for (const value of call.metadata.get(name)) metadata.add(name, value);
  return metadata;
}

// Passes each message to `send`, and returns the status.
async function respond(call, requests, send) {
  const initial = echoed(call, "x-grpc-test-echo-initial");
  const metadata = echoed(call, "x-grpc-test-echo-trailing-bin");
  if (Object.keys(initial.getMap()).length > 0) call.sendMetadata(initial);
  for await (const request of requests) {
    const plan = decode(request);
    for (const size of plan.sizes ?? []) send(payload(size));
    if (plan.pause) await sleep(plan.pause * 1000);
    for (const [name, value] of Object.entries(plan.trailers ?? {})) metadata.add(name, value);
    if (plan.code) return { code: plan.code, details: plan.details, metadata };
  }
  return { code: grpc.status.OK, metadata };
}

async function unary(call, callback) {
  const messages = [];
  const status = await respond(call, [call.request], (message) => messages.push(message));
  if (status.code) callback(status);
  else callback(null, Buffer.concat(messages), status.metadata);
}

async function stream(call, requests) {
  try {
    const status = await respond(call, requests, (message) => call.write(message));
    if (status.code) call.emit("error", status);
    else call.end(status.metadata);
  } catch (error) {
    call.emit("error", error);
  }
}

// Calls `done` with all requests, once the client has ended them.
function gather(call, done) {
  const requests = [];
  call.on("data", (request) => requests.push(request)).on("end", () => done(requests));
}

function streamingInput(call, callback) {
  gather(call, async (requests) => {
    // Node ends the requests of a cancelled call too, just before it reports the cancellation.
    await immediate();
    if (call.cancelled) return;
    const total = requests.reduce((sum, request) => sum + decode(request).padding, 0);
    uploads += 1;
    callback(null, Buffer.from(String(total)));
  });
}

function deadline(call) {
  const remaining = (call.getDeadline() - Date.now()) / 1000;
  if (remaining === Infinity) return "none";
  return remaining <= decode(call.request).limit ? "within the limit" : `${remaining} s`;
}

function count() {
  const crashes = fs.existsSync(crashLog) ? fs.readFileSync(crashLog, "utf8").split("\n").length - 1 : 0;
  return JSON.stringify({ crashes, uploads });
}

function crash() {
  fs.appendFileSync(crashLog, "crash\n");
  process.exit(1);
}

const server = new grpc.Server();
const same = (bytes) => bytes;
const answer = (compute) => (call, callback) => callback(null, Buffer.from(compute(call)));
const add = (method, type, handler, service = SERVICE) => server.register(`/${service}/${method}`, handler, same, same, type);

add("EmptyCall", "unary", unary);
add("UnaryCall", "unary", unary);
add("StreamingInputCall", "clientStream", streamingInput);
add("StreamingOutputCall", "serverStream", (call) => stream(call, [call.request]));
add("HalfDuplexCall", "bidi", (call) => gather(call, (requests) => stream(call, requests)));
add("FullDuplexCall", "bidi", (call) => stream(call, call.iterator({ destroyOnReturn: false })));
add("Deadline", "unary", answer(deadline));
add("Count", "unary", answer(count));
add("Crash", "unary", crash);
add("Check", "unary", answer(() => SERVING), "grpc.health.v1.Health");

server.bindAsync(`127.0.0.1:${process.argv[2]}`, grpc.ServerCredentials.createInsecure(), (error, port) => {
  if (error) throw error;
  console.log(`listening on port ${port}`);
});
process.stdin.on("end", () => process.exit(0)).resume();
