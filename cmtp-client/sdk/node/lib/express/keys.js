// The two ways in which a node signs requests: with its key, or with a shared secret.

import { createHash, createHmac, createPublicKey, timingSafeEqual, verify } from "node:crypto";
import { readFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { resolve } from "node:path";

import { Rejection } from "./rejection.js";

/** @typedef {import("./signature.js").Signer} Signer */

/** @implements {Signer} */
export class SharedSecret {
  algorithm = "hmac-sha256";
  #secret;

  /** @param {string | Uint8Array} secret */
  constructor(secret) {
    this.#secret = Buffer.from(secret).toString().trim();
    if (this.#secret.length < SECRET_MIN) {
      throw new TypeError(`the secret has fewer than ${SECRET_MIN} characters; pass the content of the route's secret file, not its name`);
    }
  }

  /** @type {Signer["hasSigned"]} */
  async hasSigned(_keyId, text, signature) {
    const expected = createHmac("sha256", this.#secret).update(text).digest();
    return signature.length === expected.length && timingSafeEqual(signature, expected);
  }
}

/**
 * The node's JWK Set. A file or URL is read again, so that a new key starts to work and a replaced one stops.
 * @implements {Signer}
 */
export class NodeKeys {
  algorithm = "ed25519";
  /** @type {Map<string, import("node:crypto").KeyObject> | undefined} */
  #keys;
  /** @type {(() => Promise<string>) | undefined} */
  #read;
  /** @type {Promise<void> | undefined} */
  #loading;
  #readAt = -Infinity;
  #loadedAt = performance.now();
  #failure = "";

  /** @param {NonNullable<import("../express.js").RequireCallerOptions["jwks"]>} jwks */
  constructor(jwks) {
    try {
      if (typeof jwks !== "string" && !(jwks instanceof URL)) {
        this.#keys = keysOf(jwks);
      } else if (/^https?:\/\//i.test(String(jwks))) {
        const url = secureUrl(jwks);
        this.#read = () => download(url);
      } else {
        const file = jwks instanceof URL ? jwks : resolve(jwks);
        this.#keys = keysOf(JSON.parse(readFileSync(file, "utf8")));
        this.#read = () => readFile(file, "utf8");
      }
    } catch (cause) {
      throw new TypeError(`invalid jwks: ${describe(cause)}; expected the output of "cmtpd keys jwks", or its file or URL`, { cause });
    }
  }

  /** @type {Signer["hasSigned"]} */
  async hasSigned(keyId, text, signature) {
    const isKnown = this.#keys?.has(keyId);
    if (performance.now() - this.#readAt >= (isKnown ? REFRESH_MS : RETRY_MS)) {
      await (this.#loading ??= this.#load().finally(() => (this.#loading = undefined)));
    }
    if (!this.#keys) throw new Rejection(503, `can't load the node's keys: ${this.#failure}`);
    const key = this.#keys.get(keyId);
    return key !== undefined && verify(null, text, key, signature);
  }

  /** If it fails, it keeps the previous keys for a day. */
  async #load() {
    try {
      if (this.#read) this.#keys = keysOf(JSON.parse(await this.#read()));
      this.#loadedAt = performance.now();
      this.#failure = "";
    } catch (error) {
      if (this.#keys && !this.#failure) process.emitWarning(`cmtp: can't reload the node's keys, so the previous ones stay valid for a day: ${describe(error)}`);
      this.#failure = describe(error);
      if (performance.now() - this.#loadedAt >= STALE_MS) this.#keys = undefined;
    }
    this.#readAt = performance.now();
  }
}

/**
 * Returns the Ed25519 keys of a set by their thumbprints (RFC 7638).
 * @param {import("../express.js").KeySet} set
 */
function keysOf(set) {
  const usable = Array.isArray(set?.keys) ? set.keys.filter((key) => key?.kty === "OKP" && key.crv === "Ed25519") : [];
  if (usable.length === 0) throw new Error("it has no Ed25519 key");
  const keys = usable.map(({ crv, kty, x }) => ({ crv, kty, x }));
  /** @param {object} key */
  const thumbprint = (key) => createHash("sha256").update(JSON.stringify(key)).digest("base64url");
  return new Map(keys.map((key) => [thumbprint(key), createPublicKey({ key, format: "jwk" })]));
}

/** @param {string | URL} text */
function secureUrl(text) {
  const url = new URL(text);
  if (url.protocol === "https:" || /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname)) return url;
  throw new Error(`anyone on the way to ${url.origin} could replace the keys, so use https:// or a file`);
}

/** @param {URL} url */
async function download(url) {
  const response = await fetch(url, { redirect: "error", signal: AbortSignal.timeout(DOWNLOAD_MS) });
  const reader = response.body?.getReader();
  try {
    if (!response.ok || !reader) throw new Error(`the server responded with ${response.status}`);
    const parts = [];
    for (let length = 0, part; !(part = await reader.read()).done; parts.push(part.value)) {
      length += part.value.length;
      if (length > SET_MAX) throw new Error(`the response exceeds ${SET_MAX} bytes`);
    }
    return Buffer.concat(parts).toString();
  } finally {
    await reader?.cancel();
  }
}

/** @param {unknown} error */
function describe(error) {
  // A syntax error quotes the text, which may be a secret that was passed by mistake.
  if (error instanceof SyntaxError) return "it is not JSON";
  return error instanceof Error ? error.message : String(error);
}

const SECRET_MIN = 32;
/** The shortest time between two reads for unknown keys, which anyone can name. */
const RETRY_MS = 1000;
/** The longest time for which a replaced key is still accepted. */
const REFRESH_MS = 60_000;
/** The time for which the keys outlast failed reads. The node may have replaced a stolen one meanwhile. */
const STALE_MS = 86_400_000;
const DOWNLOAD_MS = 10_000;
const SET_MAX = 256 * 1024;
