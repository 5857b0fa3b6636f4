// Middleware that checks the node's signature on a NATS request. See cmtp-spec/spec/11-nats.md.

import { createHash } from "node:crypto";

import { VerificationError } from "./errors.js";
import { hasSigned, LayerKeys } from "./nats/keys.js";

/** @type {typeof import("./nats.js").requireCaller} */
export function requireCaller({ node } = { node: "" }) {
  const keys = new LayerKeys(node);

  /** @type {import("./nats.js").Middleware["verify"]} */
  function verify(subject, headers, data) {
    if (!headers?.has("cmtp-signature")) {
      throw new VerificationError("the request is not signed; call through the node, on a route without `sign = false`");
    }
    /** @param {string} name */
    const value = (name) => headers.get(`cmtp-${name}`) ?? "";
    if (value("node") !== node) {
      throw new VerificationError("the request is from another node; compare the service's DID for it with `cmtpd did`");
    }
    // [NAT-24] A user's request has `cmtp-user` in place of `cmtp-caller`, and the use `user`.
    const use = headers.has("cmtp-user") ? "user" : "caller";
    // [NAT-23] The signature covers the subject, the payload's digest and the headers.
    const lines = [subject, createHash("sha256").update(data).digest("hex")];
    for (const [name, values] of [...headers].sort(([one], [other]) => (one < other ? -1 : 1))) {
      if (!UNSIGNED.test(name)) lines.push(...[values].flat().map((it) => `${name}: ${it}`));
    }
    // With a line feed in a header, two requests would have the same text.
    if (lines.some((it) => it.includes("\n"))) throw new VerificationError("the request's headers are not in the node's format");
    const text = Buffer.from(`${lines.join("\n")}\n`);
    const signature = Buffer.from(value("signature"), "base64");
    const now = Date.now() * 1000;
    keys.update(Buffer.from(value("keys"), "base64"));
    if (!keys.validAt(now).some((key) => hasSigned(key, use, text, signature))) {
      throw new VerificationError("the signature is not the node's, the request was changed, or the node is older than this package");
    }
    const deadline = Number(value("deadline"));
    if (now >= deadline) throw new VerificationError("the request has expired; check the clocks of the node and the service");
    return {
      caller: value(use),
      user: value("user") || undefined,
      peer: value("peer") || undefined,
      target: value("target"),
      action: value("action") === "read" ? "read" : "write",
      messageId: value("message-id"),
      deadline: deadline / 1000,
      // [NAT-50]
      query: value("query"),
      method: value("method") || undefined,
      groups: value("groups") ? JSON.parse(value("groups")) : undefined,
      for: value("for") || undefined,
      via: value("via"),
    };
  }

  /**
   * @template {import("./nats.js").Request} R
   * @param {(request: R, caller: import("./nats.js").Caller) => unknown} handler
   * @returns {(error: Error | null, request: R) => unknown}
   */
  function wrap(handler) {
    return (error, request) => {
      if (error) throw error;
      let caller;
      try {
        caller = verify(request.subject, request.headers, request.data);
      } catch (failure) {
        if (!(failure instanceof VerificationError)) throw failure;
        return request.respondError(403, failure.message);
      }
      return handler(request, caller);
    };
  }

  return Object.assign(wrap, { verify });
}

const UNSIGNED = /^Nats-|^cmtp-(keys|signature)$/;
