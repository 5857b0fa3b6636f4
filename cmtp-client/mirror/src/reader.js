// Reads of State that keep the node's signed response.

import { once } from "node:events";
import fs from "node:fs/promises";
import http from "node:http";
import path from "node:path";
import { buffer } from "node:stream/consumers";

import { Cmtp } from "./cmtp.js";
import { report } from "./failure.js";

/** @typedef {{ status: number, version: number, saved: Buffer }} Response */

/** A reader of the keys at and below one prefix. It runs a door, so that reads share a connection. */
export class Reader {
  #url;
  #scratch;
  #door;
  #port;

  /** @param {{ url: string, scratch: string, door: Cmtp, port: number }} options */
  constructor({ url, scratch, door, port }) {
    this.#url = url;
    this.#scratch = scratch;
    this.#door = door;
    this.#port = port;
  }

  /** @param {{ url: string, prefix: string, scratch: string, signal: AbortSignal }} options */
  static async open({ url, prefix, scratch, signal }) {
    const scope = ["--read", `0xS:${prefix}`, "--read", `0xS:${prefix}:**`];
    const door = new Cmtp(["door", url, "--listen", "127.0.0.1:0", ...scope, "--login"], { signal });
    const greeting = String((await door.lines().next()).value);
    const address = /listens on http:\/\/127\.0\.0\.1:(\d+)/.exec(greeting);
    if (address) return new Reader({ url, scratch, door, port: Number(address[1]) });
    door.stop();
    throw new Error(`expected the door's address, but got '${greeting}'; update cmtp-mirror`);
  }

  /**
   * Returns the response with a key's latest value, or null if there is none to publish.
   * @param {string} target
   */
  async read(target) {
    // The door takes an encoded [ for the start of arguments, and rejects ambiguous paths such as a/../b.
    let response = target.includes(":%5B") ? null : await this.#throughDoor(target);
    if (!response || response.status === 400) {
      // `cmtp call` would take the rest for a query, and read another key.
      if (target.includes("?")) {
        report(`${target} is not mirrored, because it has a ? and is not a valid HTTP path; rename the key`);
        return null;
      }
      response = await this.#withCall(target);
    }
    if (response.status === 404 || response.status === 410) return null;
    if (response.status !== 200) throw new Error(`reading ${target} failed with status ${response.status}`);
    if (!(response.version > 0)) throw new Error(`${target} has no version; check that no route covers it`);
    return response;
  }

  close() {
    this.#door.stop();
  }

  /**
   * `fetch` would add headers, which an auditor would then have to name to `cmtp verify --asked`.
   * @param {string} target
   * @returns {Promise<Response>}
   */
  async #throughDoor(target) {
    const request = http.get({
      host: "127.0.0.1",
      port: this.#port,
      // A target is partly percent-encoded already. Slashes and colons must stay as they are.
      path: `/${target.replace(/[^:%/]+/g, encodeURIComponent)}`,
      headers: { accept: "application/cmtp" },
    });
    // After the response has begun, its stream reports the errors.
    request.on("error", () => {});
    const [response] = /** @type {[http.IncomingMessage]} */ (await once(request, "response"));
    const version = Number(/"state-(\d+)"/.exec(response.headers.etag ?? "")?.[1]);
    return { status: response.statusCode ?? 0, version, saved: await buffer(response) };
  }

  /**
   * @param {string} target
   * @returns {Promise<Response>}
   */
  async #withCall(target) {
    const directory = await fs.mkdtemp(path.join(this.#scratch, "read-"));
    try {
      const file = path.join(directory, "value.cmtp");
      const call = new Cmtp(["call", `${this.#url}/${target}`, "--save", file, "--json", "--login"]);
      const { stdout, code } = await call.output();
      if (!stdout || (code !== 0 && code !== REJECTED)) throw await call.failure();
      /** @type {{ headers: { status: number, response: { "state-version": number } } }} */
      const { headers } = JSON.parse(stdout);
      return { status: headers.status, version: headers.response["state-version"], saved: await fs.readFile(file) };
    } finally {
      await fs.rm(directory, { recursive: true });
    }
  }
}

/** The exit code of `cmtp call` for a status of 400 or more. */
const REJECTED = 1;
