// HTTP/2 peers: http2.mjs CASE [URL-OR-SOCKET [KEY]]
import { once } from "node:events";
import { connect, createServer } from "node:http2";
import { connect as connectSocket } from "node:net";

const [name, place, key] = process.argv.slice(2);

/** Sends a request, and returns its status. */
async function status(session, headers, body) {
  const request = session.request({ ":method": "POST", ":path": "/a", ...(key && { "x-api-key": key }), ...headers });
  if (headers.expect) await once(request, "continue");
  const [response] = await once(request.end(body), "response");
  await once(request.resume(), "close");
  return response[":status"];
}

const cases = {
  serve() {
    const server = createServer((request, response) => response.end(`HTTP/${request.httpVersion} ${request.url}`));
    return once(server.listen(0, "127.0.0.1", () => console.log(String(server.address().port))), "close");
  },
  expect: () => status(connect(place), { expect: "100-continue" }, "hi"),
  // The second request refers to the first one's headers, and needs several frames.
  async socket() {
    const session = connect("http://localhost", { createConnection: () => connectSocket(place) });
    const headers = { ":authority": encodeURIComponent(place.slice(1)) };
    const large = { ...headers, "x-a": "~".repeat(15_000), "x-b": "~".repeat(15_000) };
    return [await status(session, headers, "hi"), await status(session, large, "hi")];
  },
  uploads() {
    const session = connect(place, { maxSessionMemory: 200 });
    const body = Buffer.alloc(12_000_000);
    return Promise.all([1, 2, 3, 4].map(() => status(session, { "content-length": body.length }, body)));
  },
  async reset() {
    const session = connect(place);
    const request = session.request({ ":method": "POST", ":path": "/cut" });
    await new Promise((resolve) => request.write("a part", resolve));
    request.destroy();
    return status(session, {}, "hi");
  },
};
setTimeout(() => process.exit(1), 100_000);
console.log(String(await cases[name]()));
process.exit();
