// An API that returns the body of each request. The query `status` sets the status of the response.
// The query `gzip` compresses it.
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
import { gzipSync } from "node:zlib";

const server = createServer(async (request, response) => {
  const body = await buffer(request);
  response.statusCode = Number(new URL(request.url, "http://api").searchParams.get("status") ?? (request.method === "DELETE" ? 204 : 200));
  if (!request.url.endsWith("?gzip")) return response.end(body);
  response.setHeader("content-encoding", "gzip").end(gzipSync(body));
});
server.listen(0, "127.0.0.1", () => console.log(`port ${server.address().port}`));
