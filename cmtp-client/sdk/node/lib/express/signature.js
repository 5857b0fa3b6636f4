// The node's HTTP message signature (RFC 9421), in exactly the form that the node writes.

import { createHash } from "node:crypto";

import { Rejection } from "./rejection.js";

/**
 * @typedef {object} Signer
 * @property {string} algorithm
 * @property {(keyId: string, text: Buffer, signature: Buffer) => Promise<boolean>} hasSigned
 */

/** The head of a request, as it was received. */
export class SignedRequest {
  /** @type {Map<string, string[]>} */
  #headers = new Map();
  /** @type {Map<string, string>} */
  #derived;

  /**
   * @param {string} method
   * @param {string} url The path and query, not decoded.
   * @param {string[]} rawHeaders
   */
  constructor(method, url, rawHeaders) {
    const [path, query = ""] = url.split(/\?(.*)/s);
    this.#derived = new Map([["@method", method], ["@path", path], ["@query", `?${query}`]]);
    for (let index = 0; index < rawHeaders.length; index += 2) {
      const name = rawHeaders[index].toLowerCase();
      this.#headers.set(name, [...(this.#headers.get(name) ?? []), rawHeaders[index + 1]]);
    }
  }

  /**
   * [HTP-7] Checks everything but the body.
   * @param {Signer} signer
   * @param {string} service
   */
  async verify(signer, service) {
    const input = this.header("signature-input");
    if (input === undefined) throw forbidden("the request is not signed; call this service through its node");
    const parts = INPUT.exec(input)?.groups;
    const signature = SIGNATURE.exec(this.header("signature") ?? "")?.[1];
    if (!parts || !signature) throw forbidden("the signature is malformed");
    const components = parts.components.split(" ").map((id) => ({ id, name: id.split('"')[1] }));
    this.#checkCoverage(components.map(({ name }) => name));
    if (parts.algorithm !== signer.algorithm) {
      throw forbidden(`the signature uses ${parts.algorithm}, but this service expects ${signer.algorithm}`);
    }
    const lines = components.map(({ id, name }) => `${id}: ${this.#component(name, id.endsWith(";bs"))}\n`);
    const text = Buffer.from(`${lines.join("")}"@signature-params": ${parts.parameters}`, "latin1");
    if (!(await signer.hasSigned(parts.keyId, text, Buffer.from(signature, "base64")))) {
      throw forbidden("the signature is not the node's, or the request was changed on its way");
    }
    const signedFor = this.header("cmtp-service");
    if (signedFor !== service) throw forbidden(`the signature is for the service ${signedFor}, not ${service}`);
    if (Date.now() / 1000 >= Number(parts.expires)) throw forbidden("the signature has expired; check the clocks of node and service");
  }

  /** @param {string} name */
  header(name) {
    return this.#headers.get(name)?.join(", ");
  }

  /** @returns {import("../express.js").Caller} */
  caller() {
    /** @param {string} name Node.js decodes headers as Latin-1. */
    const text = (name) => Buffer.from(this.header(name) ?? "", "latin1").toString();
    return {
      caller: text("cmtp-caller"),
      node: text("cmtp-node"),
      user: text("cmtp-user") || undefined,
      peer: this.header("cmtp-peer"),
      target: text("cmtp-target"),
      action: text("cmtp-action") === "read" ? "read" : "write",
      service: text("cmtp-service"),
      messageId: text("cmtp-message-id"),
      origin: text("cmtp-origin"),
      idempotencyKey: this.header("idempotency-key") ?? this.#derivedKey(),
    };
  }

  /** For a write, returns a hash of its caller and its ID. */
  #derivedKey() {
    if (this.header("cmtp-action") !== "write") return undefined;
    const write = `${this.header("cmtp-caller")} ${this.header("cmtp-message-id")}`;
    return createHash("sha256").update(write).digest("base64url");
  }

  /** @param {string[]} names */
  #checkCoverage(names) {
    const covered = new Set(names);
    // A repeated component would multiply the size of the signed text.
    if (covered.size < names.length) throw forbidden("the signature is malformed");
    const present = [...this.#headers.keys()].filter((name) => OF_NODE.test(name) || OVERRIDES.has(name.replace(/[^a-z0-9]/g, "-")));
    const missing = [...REQUIRED, ...present].find((name) => !covered.has(name));
    if (missing) throw forbidden(`the signature does not cover ${missing}`);
  }

  /**
   * @param {string} name
   * @param {boolean} isBinary RFC 9421 section 2.1.3
   */
  #component(name, isBinary) {
    const derived = this.#derived.get(name);
    if (derived !== undefined) return derived;
    const values = this.#headers.get(name);
    if (!values) throw forbidden(`the signed header ${name} is missing`);
    return values.map((value) => (isBinary ? `:${Buffer.from(value, "latin1").toString("base64")}:` : value)).join(", ");
  }
}

/** @param {string} detail */
function forbidden(detail) {
  return new Rejection(403, detail);
}

const COMPONENT = '"[^" ]+"(?:;bs)?';
const INPUT = new RegExp(
  `^cmtp=(?<parameters>\\((?<components>${COMPONENT}(?: ${COMPONENT})*)\\);created=\\d+;expires=(?<expires>\\d+)` +
    ';keyid="(?<keyId>[^"]+)";alg="(?<algorithm>[a-z0-9-]+)";tag="cmtp")$',
);
const SIGNATURE = /^cmtp=:([A-Za-z0-9+/]+={0,2}):$/;
/** The headers that only the node may set. Some servers read other punctuation as `-`. */
const OF_NODE = /^(cmtp[^a-z0-9]|idempotency[^a-z0-9]key$)/;
/** [HTP-19] The headers by which a framework may replace the signed method or path. */
const OVERRIDES = new Set([
  ...["x-http-method", "x-http-method-override", "x-method-override"],
  ...["x-original-url", "x-rewrite-url", "script-name", "path-info"],
]);
const REQUIRED = [
  ...["@method", "@path", "@query", "content-digest"],
  ...["node", "caller", "message-id", "target", "action", "deadline", "service", "origin"].map((name) => `cmtp-${name}`),
];
