// Middleware that checks the node's signature on a request. See cmtp-spec/spec/26-http.md.

import { createHash } from "node:crypto";

import { peekBody } from "./express/body.js";
import { NodeKeys, SharedSecret } from "./express/keys.js";
import { Rejection } from "./express/rejection.js";
import { SignedRequest } from "./express/signature.js";

/** @type {typeof import("./express.js").requireCaller} */
export function requireCaller({ service, jwks, secret, maxBody = BODY_MAX } = { service: "" }) {
  if (typeof service === "string" && API_NAME.test(service)) service = `0xS:${service}:**`;
  if (typeof service !== "string" || !service.startsWith("0x")) {
    throw new TypeError(`invalid service ${JSON.stringify(service)}; expected the API's name, such as orders, or the route's pattern`);
  }
  if (!Number.isSafeInteger(maxBody) || maxBody < 0) throw new TypeError(`invalid maxBody ${maxBody}; expected a number of bytes`);
  const signer = signerOf(jwks, secret);

  /** @param {Parameters<import("./express.js").Middleware>[0]} request */
  async function authenticate(request) {
    // A mounted router shortens `url`.
    const signed = new SignedRequest(request.method ?? "", request.originalUrl ?? request.url ?? "", request.rawHeaders);
    // The body is read last, so that a stranger can't make the service buffer one.
    await signed.verify(signer, service);
    const digest = createHash("sha256").update(await peekBody(request, maxBody)).digest("base64");
    if (signed.header("content-digest") !== `sha-256=:${digest}:`) throw new Rejection(403, "the signature is for another body");
    return signed.caller();
  }

  return (request, response, next) => {
    authenticate(request).then(
      (caller) => {
        request.cmtp = caller;
        next();
      },
      (error) => (error instanceof Rejection ? error.send(request, response) : next(error)),
    );
  };
}

/**
 * @param {import("./express.js").RequireCallerOptions["jwks"]} jwks
 * @param {import("./express.js").RequireCallerOptions["secret"]} secret
 */
function signerOf(jwks, secret) {
  if (jwks !== undefined && secret === undefined) return new NodeKeys(jwks);
  if (secret !== undefined && jwks === undefined) return new SharedSecret(secret);
  throw new TypeError("expected exactly one of the options jwks (for a route with sign = true) and secret");
}

/** The node's default `body-max`. */
const BODY_MAX = 16 * 1024 * 1024;
const API_NAME = /^(?!0x)[A-Za-z0-9][\w.-]*$/;
