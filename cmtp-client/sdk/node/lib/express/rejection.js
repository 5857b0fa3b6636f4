import { STATUS_CODES } from "node:http";
import { finished } from "node:stream";

/** The reason that a request does not reach the service. */
export class Rejection extends Error {
  /**
   * @param {number} status
   * @param {string} detail
   */
  constructor(status, detail) {
    super(detail);
    this.status = status;
  }

  /**
   * Responds with a problem document (RFC 9457).
   * @param {import("node:http").IncomingMessage} request
   * @param {import("node:http").ServerResponse} response
   */
  send(request, response) {
    // Other middleware, such as a timeout, may have responded already.
    if (response.headersSent) return;
    const body = JSON.stringify({ title: STATUS_CODES[this.status], status: this.status, detail: this.message });
    response.writeHead(this.status, { "content-type": "application/problem+json", "content-length": Buffer.byteLength(body) });
    response.write(body);
    // Ending earlier can close the connection, and a client that still sends would lose the response to a reset.
    finished(request.resume(), () => response.end());
  }
}
