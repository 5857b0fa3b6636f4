// An API that returns the body and the header x-note of each request. It compresses under /v1/gzip.
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
import { gzipSync } from "node:zlib";

const server = createServer(async (request, response) => {
  const body = await buffer(request), isCompressed = request.url === "/v1/gzip";
  response.statusCode = 201;
  response.setHeader("content-type", "text/html").setHeader("x-note", request.headers["x-note"]);
  if (isCompressed) response.setHeader("content-encoding", "gzip");
  response.end(isCompressed ? gzipSync(body) : body);
});
server.listen(0, "127.0.0.1", () => console.log(`port ${server.address().port}`));
