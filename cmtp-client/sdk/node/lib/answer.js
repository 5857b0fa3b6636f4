import { saveProof } from "./save.js";

/** @typedef {import("./index.js").Answer} Declared */

/**
 * Most callers need only the status and the body, so the rest is converted when it is first read.
 * @implements {Declared}
 */
export class Answer {
  #native;
  #handle;
  /** @type {Buffer | undefined} */
  #proof;
  /** @type {Record<string, string> | undefined} */
  #fields;

  /**
   * @param {typeof import("./native.js")} native
   * @param {import("./native.js").Response} response
   */
  constructor(native, [status, body, handle]) {
    this.#native = native;
    this.#handle = handle;
    this.status = status;
    this.body = body;
  }

  get id() {
    return this.#native.responseId(this.#handle);
  }

  get fields() {
    if (this.#fields) return this.#fields;
    /** @type {Record<string, string>} */
    const fields = Object.create(null);
    for (const [name, value] of this.#native.responseFields(this.#handle)) {
      fields[name] = name in fields ? `${fields[name]}, ${value}` : value;
    }
    return (this.#fields = fields);
  }

  get proof() {
    return (this.#proof ??= this.#native.responseProof(this.#handle));
  }

  text() {
    return this.body.toString();
  }

  json() {
    return JSON.parse(this.text());
  }

  /** @type {Declared["save"]} */
  save(file) {
    return saveProof(file, this.proof);
  }
}
