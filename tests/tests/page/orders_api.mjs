// An API that returns the body of each request. The query `status` sets the status of the response.
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";

const server = createServer(async (request, response) => {
  const body = await buffer(request);
  response.statusCode = Number(new URL(request.url, "http://api").searchParams.get("status") ?? (request.method === "DELETE" ? 204 : 200));
  response.end(body);
});
server.listen(0, "127.0.0.1", () => console.log(`port ${server.address().port}`));
