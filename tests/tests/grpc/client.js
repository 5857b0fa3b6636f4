// The calls of client.py with @grpc/grpc-js:  client.js DIRECT_PORT DOOR_PORT REPORT_FILE
// Unlike grpcio, this library shows whether a response had only trailers, so that is checked too.
const { createHash } = require("node:crypto");
const fs = require("node:fs");
const { inspect, isDeepStrictEqual } = require("node:util");
const grpc = require("@grpc/grpc-js");
const { SERVICE, payload, encode } = require("./common.js");

const STREAMED_REQUESTS = ["StreamingInputCall", "HalfDuplexCall", "FullDuplexCall"];
const STREAMED_RESPONSES = ["StreamingOutputCall", "HalfDuplexCall", "FullDuplexCall"];
const TRANSPORT = ["date", "content-length", "via"];
// Only a call that hangs takes this long.
const TIMEOUT_SECONDS = 120;

const same = (bytes) => bytes;
const sha256 = (bytes) => createHash("sha256").update(bytes).digest("hex");
const path = (test) => `/${test.service ?? SERVICE}/${test.method}`;

// A status alone, or after a message and a pause in which a proxy begins to stream.
function statusCase(code, late) {
  const status = code ? { code, details: `status ${code}` } : {};
  const sizes = late ? [9] : [];
  const trailers = { "x-status": String(code) };
  return {
    case: `${late ? "late" : "early"}_status_${code}`,
    // A unary call cannot succeed without a message.
    method: late || !code ? "StreamingOutputCall" : "UnaryCall",
    requests: [{ sizes, pause: late ? 0.12 : 0, trailers, ...status }],
    responses: sizes,
    trailing: trailers,
    trailersOnly: !late,
    ...status,
  };
}

function call(client, token, test) {
  const metadata = new grpc.Metadata();
  for (const [name, value] of Object.entries(test.metadata ?? {})) {
    metadata.add(name, name.endsWith("-bin") ? Buffer.from(value, "hex") : value);
  }
  if (token) metadata.add("authorization", `Bearer ${token}`);
  const options = test.timeout === null ? {} : { deadline: Date.now() + (test.timeout ?? TIMEOUT_SECONDS) * 1000 };
  const requests = test.requests.map(encode);
  const [streamsIn, streamsOut] = [STREAMED_REQUESTS, STREAMED_RESPONSES].map((it) => it.includes(test.method));
  const result = { messages: [], initial: null };
  const receive = (error, message) => error || result.messages.push(message);
  const method = [path(test), same, same];
  let running;
  if (streamsIn && streamsOut) running = client.makeBidiStreamRequest(...method, metadata, options);
  else if (streamsIn) running = client.makeClientStreamRequest(...method, metadata, options, receive);
  else if (streamsOut) running = client.makeServerStreamRequest(...method, requests[0], metadata, options);
  else running = client.makeUnaryRequest(...method, requests[0], metadata, options, receive);

  if (test.abort === "begin") {
    // The pause lets the headers leave first.
    setTimeout(() => running.cancel(), 100);
  } else if (streamsIn) {
    for (const request of requests) running.write(request);
    running.end();
  }
  running.on("metadata", (initial) => (result.initial = initial.toJSON()));
  running.on("data", (message) => {
    result.messages.push(message);
    if (test.abort === "response") running.cancel();
  });
  // The status says the same as the error.
  running.on("error", () => {});
  const event = (name) => new Promise((resolve) => running.on(name, resolve));
  return Promise.all([event("status"), streamsOut && event("end")]).then(([status]) => ({
    ...result,
    code: status.code,
    details: status.details,
    trailing: status.metadata.toJSON(),
  }));
}

function describe(messages) {
  return messages.map((it) => (it.length < 40 ? it.toString("latin1") : `${it.length} bytes, ${sha256(it).slice(0, 16)}`));
}

// Returns the parts that must be equal.
function outline(test, result) {
  const parts = { code: result.code, messages: describe(result.messages) };
  if (test.abort && result.code === test.code) return parts;
  parts.details = result.details;
  parts["trailers only"] = result.initial === null;
  for (const place of ["initial", "trailing"]) {
    for (const [name, values] of Object.entries(result[place] ?? {})) {
      if (TRANSPORT.includes(name) || name.startsWith("cmtp-")) continue;
      parts[`${place} ${name}`] = values.map((value) => (name.endsWith("-bin") ? value.toString("hex") : value));
    }
  }
  return parts;
}

function expectation(test) {
  const messages = (test.responses ?? []).map((it) => (typeof it === "string" ? Buffer.from(it) : payload(it)));
  const parts = { code: test.code ?? 0, messages: describe(messages), details: test.details, "trailers only": test.trailersOnly };
  for (const place of ["initial", "trailing"]) {
    for (const [name, value] of Object.entries(test[place] ?? {})) parts[`${place} ${name}`] = [value];
  }
  return parts;
}

function differences(test, ...results) {
  const expected = expectation(test);
  const [direct, door] = results.map((result) => outline(test, result));
  return Object.keys({ ...expected, ...direct, ...door }).flatMap((part) => {
    const values = [expected[part] ?? direct[part], direct[part], door[part]];
    if (values.every((value) => isDeepStrictEqual(value, values[0]))) return [];
    const shown = values.map((value) => inspect(value, { breakLength: Infinity }));
    return `${test.case}: ${part}\n  expected: ${shown[0]}\n  direct:   ${shown[1]}\n  door:     ${shown[2]}`;
  });
}

function digest(messages) {
  const framed = messages.flatMap((message) => {
    const prefix = Buffer.alloc(5);
    prefix.writeUInt32BE(message.length, 1);
    return [prefix, message];
  });
  return sha256(Buffer.concat(framed));
}

function forProof(test, result) {
  const compressedResponse = test.requests.some((plan) => plan?.compress);
  return {
    case: test.case,
    method: path(test),
    code: result.code,
    id: { ...result.initial, ...result.trailing }["cmtp-message-id"]?.[0] ?? null,
    request_sha256: test.abort || test.compress ? null : digest(test.requests.map(encode)),
    response_sha256: test.abort || compressedResponse ? null : digest(result.messages),
  };
}

const codes = [...Array(17).keys()];
const serial = [...require("./cases.json"), ...codes.map((code) => statusCase(code, false))];
const concurrent = codes.map((code) => statusCase(code, true));

async function run(port, ca, token) {
  const address = `${ca ? "localhost" : "127.0.0.1"}:${port}`;
  const credentials = ca ? grpc.credentials.createSsl(fs.readFileSync(ca)) : grpc.credentials.createInsecure();
  const options = { "grpc.enable_http_proxy": 0, "grpc.use_local_subchannel_pool": 1 };
  const plain = new grpc.Client(address, credentials, options);
  const gzip = new grpc.Client(address, credentials, {
    ...options,
    "grpc.default_compression_algorithm": grpc.compressionAlgorithms.gzip,
  });
  const results = [];
  for (const test of serial) results.push(await call(test.compress ? gzip : plain, token, test));
  results.push(...(await Promise.all(concurrent.map((test) => call(plain, token, test)))));
  plain.close();
  gzip.close();
  return results;
}

async function main(directPort, doorPort, reportFile) {
  const tests = [...serial, ...concurrent];
  const direct = await run(directPort);
  const door = await run(doorPort, process.env.DOOR_CA, process.env.DOOR_TOKEN);
  fs.writeFileSync(reportFile, JSON.stringify(tests.map((test, index) => forProof(test, door[index]))));
  const found = tests.flatMap((test, index) => differences(test, direct[index], door[index]));
  for (const difference of found) console.error(difference);
  process.exitCode = found.length > 0 ? 1 : 0;
}

// Node exits once nothing is left to wait for, even if a call has not ended.
process.exitCode = 1;
main(...process.argv.slice(2));
