/// <reference lib="esnext.disposable" />

/** The type of bodies and proofs. */
export interface Bytes extends Uint8Array<ArrayBuffer> {
  /** Decodes UTF-8, like a `Buffer` in Node.js. */
  toString(): string;
}
