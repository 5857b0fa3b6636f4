// Sends a file to a URL as the body of a gRPC call, and prints the headers and trailers.
import { readFileSync } from "node:fs";
import http2 from "node:http2";
import process from "node:process";

const [url, file] = process.argv.slice(2);
const { origin, pathname, search } = new URL(url);
const session = http2.connect(origin);
const stream = session.request({ ":method": "POST", ":path": pathname + search, "content-type": "application/grpc" });
for (const event of ["response", "trailers"]) {
  stream.on(event, headers => {
    for (const [name, value] of Object.entries(headers)) console.log(`${name}: ${value}`);
  });
}
stream.on("close", () => session.close());
stream.resume();
stream.end(readFileSync(file));
