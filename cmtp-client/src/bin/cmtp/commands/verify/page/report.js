// Runs the WebAssembly verifier. `cmtp-client/browser/src/report.rs` writes these types.

/**
 * @typedef {object} Layer
 * @property {string} step
 * @property {number} status 0 if the layer sets none.
 * @property {string} actor
 * @property {string} time RFC 3339, unless it is out of range.
 * @property {string} hash
 * @property {string} grade Such as "signed by caller" or "vouched by node".
 * @property {boolean} withheld Whether the whole layer is withheld.
 * @property {{ name: string, value: string }[]} fields
 * @property {number} withheld_fields
 * @property {{ start: number, end: number } | "withheld" | null} body A range of `Valid.bodies`.
 */

/** @typedef {{ from: "caller" | "service", time: string, label: string, preview: string }} Message */

/**
 * @typedef {object} Conversation
 * @property {number} count
 * @property {Message[]} first
 * @property {string | null} omitted A sentence about the messages between `first` and `last`.
 * @property {Message[]} last
 * @property {string[]} notes Clauses about bytes that can't be parsed.
 * @property {boolean} has_response Whether the response is part of it, and not a plain body.
 */

/**
 * @typedef {object} Valid
 * @property {"authentic" | "authentic, but not signed by the peer" | "consistent"} verdict
 * @property {string} fault Why the verdict is not "authentic".
 * @property {boolean} is_signed Whether the expected node signed the exchange.
 * @property {string[]} caveats Clauses that limit what the exchange shows.
 * @property {boolean} is_body_unread Whether the request had a body that the node did not read.
 * @property {string | null} peer_missing Why the file does not prove a response of the expected peer.
 * @property {number} status
 * @property {string} status_text
 * @property {boolean} is_cut Whether a stream was cut before its end.
 * @property {string | null} cut A clause with the cause of the cut, escaped.
 * @property {{ api: string, is_dispatched: boolean, method: string, path: string, query: string | null, may_hide_query: boolean } | null} http_request
 * @property {{ request: string[], response: string[] }} secret_headers
 * @property {{ user: string | null } | null} door
 * @property {{ forwarder: string | null, peer: string | null, evidence: string, vouched_end: number } | null} forwarding
 * @property {{ is: "logged" | "promised" | "unlogged", index?: string }} standing
 * @property {string | null} input The length and SHA-256 of the input of a duplex call.
 * @property {Conversation | null} conversation
 * @property {Layer[]} layers
 * @property {Uint8Array<ArrayBuffer>} bodies
 * @property {string} sha256
 */

/**
 * @typedef {object} Invalid
 * @property {"invalid"} verdict
 * @property {"node-did" | "peer-did" | "not-a-proof" | "other-node" | "process" | "damaged"} cause
 * @property {string} fault
 */

/** @typedef {{ verdict: "needs a newer version", fault: string }} Newer */

/**
 * The DIDs that the reader entered. `peer` may be empty.
 * @typedef {{ node: string, peer: string }} Trusted
 */

/**
 * @typedef {object} Exports
 * @property {WebAssembly.Memory} memory
 * @property {(length: number) => number} input
 * @property {(node: number, peer: number) => number} report
 * @property {() => number} output
 */

/** @type {Promise<WebAssembly.Module> | undefined} */
let compiled;

/**
 * Verifies a file in a new instance of the module, so that no file affects the next.
 * @param {Trusted} trusted
 * @param {Uint8Array} file
 * @returns {Promise<Valid | Invalid | Newer>}
 */
export async function verify(trusted, file) {
  compiled ??= WebAssembly.compile(Uint8Array.from(atob(MODULE), it => it.charCodeAt(0)));
  const exports = /** @type {Exports} */ ((await WebAssembly.instantiate(await compiled)).exports);
  const [node, peer] = [trusted.node, trusted.peer].map(it => new TextEncoder().encode(it));
  // WebAssembly returns signed numbers. A call can grow the memory, which replaces its buffer.
  const start = exports.input(node.length + peer.length + file.length) >>> 0;
  const input = new Uint8Array(exports.memory.buffer, start);
  input.set(node);
  input.set(peer, node.length);
  input.set(file, node.length + peer.length);
  const length = exports.report(node.length, peer.length) >>> 0;
  const output = new Uint8Array(exports.memory.buffer, exports.output() >>> 0);
  return { ...JSON.parse(new TextDecoder().decode(output.subarray(0, length))), bodies: output.subarray(length) };
}

/** The module in Base64. It is part of the script, so that the script's hash covers it. */
const MODULE = "{{module}}";
