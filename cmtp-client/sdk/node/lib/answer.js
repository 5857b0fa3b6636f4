/** @typedef {import("./index.js").Answer} Declared */

/**
 * Most callers need only the status and the body, so the rest is converted when it is first read.
 * @implements {Declared}
 */
export class Answer {
  #library;
  #handle;
  /** @type {import("./bytes.js").Bytes | undefined} */
  #proof;
  /** @type {Record<string, string> | undefined} */
  #fields;

  /**
   * @param {import("./native.js").Library} library
   * @param {import("./native.js").Response} response
   */
  constructor(library, [status, body, handle]) {
    this.#library = library;
    this.#handle = handle;
    this.status = status;
    this.body = body;
  }

  get id() {
    return this.#library.responseId(this.#handle);
  }

  get fields() {
    if (this.#fields) return this.#fields;
    /** @type {Record<string, string>} */
    const fields = Object.create(null);
    for (const [name, value] of this.#library.responseFields(this.#handle)) {
      fields[name] = name in fields ? `${fields[name]}, ${value}` : value;
    }
    return (this.#fields = fields);
  }

  get proof() {
    return (this.#proof ??= this.#library.responseProof(this.#handle));
  }

  text() {
    return this.body.toString();
  }

  json() {
    return JSON.parse(this.text());
  }

  /** @type {Declared["save"]} */
  save(file) {
    return this.#library.saveProof(file, this.proof);
  }
}
