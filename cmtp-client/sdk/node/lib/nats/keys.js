// The key list that comes with each NATS request. See cmtp-spec/spec/13-receipts.md.

import { createPublicKey, verify } from "node:crypto";

/** @typedef {import("node:crypto").KeyObject} Key */

/** The layer keys in the newest key list that a node has sent. */
export class LayerKeys {
  #root;
  #number = -1n;
  /** @type {{ key: Key, start: bigint, end: bigint }[]} */
  #rows = [];

  /** @param {string} node */
  constructor(node) {
    if (typeof node !== "string" || !DID.test(node)) {
      throw new TypeError(`invalid node ${JSON.stringify(node)}; expected the DID that "cmtpd did" prints`);
    }
    const number = [...node.replace("did:key:z", "")].reduce((sum, digit) => sum * 58n + BigInt(BASE58.indexOf(digit)), 0n);
    this.#root = Buffer.from(number.toString(16), "hex").subarray(2);
  }

  /**
   * [RCP-17] Adopts a list if it is newer, and the root key has signed it.
   * @param {Buffer} list
   */
  update(list) {
    const signed = list.subarray(0, -64);
    if (signed.length < HEAD_BYTES || !this.#root.equals(signed.subarray(0, 32))) return;
    const number = signed.readBigUInt64BE(32);
    if (number <= this.#number || !hasSigned(keyOf(this.#root), "keys", signed, list.subarray(-64))) return;
    this.#number = number;
    this.#rows = [];
    for (let row = signed.subarray(HEAD_BYTES); row.length > 0; row = row.subarray(ROW_BYTES)) {
      if (row[0] !== LAYER_KEY) continue;
      this.#rows.push({ key: keyOf(row.subarray(1, 33)), start: row.readBigUInt64BE(33), end: row.readBigUInt64BE(41) });
    }
  }

  /** @param {number} now Microseconds since 1970. */
  validAt(now) {
    return this.#rows.filter(({ start, end }) => start <= now && now < end).map(({ key }) => key);
  }
}

/**
 * @param {Key} key
 * @param {string} use
 * @param {Buffer} payload
 * @param {Buffer} signature
 */
export function hasSigned(key, use, payload, signature) {
  return verify(null, Buffer.concat([Buffer.from(`cmtp/0 ${use}\0`), payload]), key, signature);
}

/** @param {Buffer} bytes */
function keyOf(bytes) {
  return createPublicKey({ key: { kty: "OKP", crv: "Ed25519", x: bytes.toString("base64url") }, format: "jwk" });
}

const BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz";
const DID = new RegExp(`^did:key:z6Mk[${BASE58}]{44}$`);
/** The root key, the list's number and its count of rows. */
const HEAD_BYTES = 32 + 8 + 1;
/** A use, a key, and the start and end of its validity. */
const ROW_BYTES = 1 + 32 + 8 + 8;
const LAYER_KEY = 3;
