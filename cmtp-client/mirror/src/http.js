// A read-only HTTP server.

import http from "node:http";

import { describe } from "./failure.js";

/**
 * Creates a server that responds with the result of `read`, or with 404 if that is null.
 * @param {(path: string) => Promise<Buffer | null>} read
 */
export function fileServer(read) {
  return http.createServer(async (request, response) => {
    /** @type {(status: number, body: Buffer | string) => void} */
    const respond = (status, body) => {
      // Users of the node wrote the content, so a browser must not render it.
      const type = typeof body === "string" ? "text/plain; charset=utf-8" : "application/octet-stream";
      response.writeHead(status, { "content-type": type, "x-content-type-options": "nosniff" }).end(body);
    };
    if (request.method !== "GET" && request.method !== "HEAD") {
      response.setHeader("allow", "GET, HEAD");
      return respond(405, "a mirror is read-only; use GET\n");
    }
    try {
      const content = await read((request.url ?? "/").split("?")[0]);
      respond(content ? 200 : 404, content ?? "not found; /cores.json lists the contents\n");
    } catch (error) {
      respond(error instanceof URIError ? 400 : 503, `${describe(error)}\n`);
    }
  });
}
