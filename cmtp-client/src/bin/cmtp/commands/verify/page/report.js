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
 * @property {number | "withheld" | null} body Its size in bytes.
 */

/**
 * Adjacent parts of a body.
 * @typedef {object} Run
 * @property {number} size In bytes, as they were signed.
 * @property {boolean} follows_gap Whether a withheld part precedes them.
 * @property {boolean} is_whole Whether they are the whole body, and are fully decoded.
 * @property {string | null} coding The content coding that was removed.
 * @property {{ start: string, is_cut: boolean } | null} text
 * @property {{ start: number[], is_cut: boolean }} bytes
 * @property {{ events: number, text: { start: string, is_cut: boolean } } | null} joined The text of server-sent events.
 * @property {string | null} note A clause that says why they are not fully decoded.
 */

/**
 * The request or the response.
 * @typedef {object} Side
 * @property {{ name: string, value: string }[]} headers
 * @property {boolean} is_withheld Whether any part of the body is.
 * @property {Run[]} runs
 * @property {{ start: number, end: number } | null} whole The range of the whole body in `Valid.bodies`.
 */

/** @typedef {{ from: "caller" | "service", time: string, label: string, preview: string }} Message */

/**
 * @typedef {object} Conversation
 * @property {string} count Such as "3 messages".
 * @property {Message[]} first
 * @property {string | null} omitted A sentence about the messages between `first` and `last`.
 * @property {Message[]} last
 * @property {string[]} notes Clauses about bytes that can't be parsed.
 * @property {boolean} has_response Whether the response is part of it, and not a plain body.
 */

/**
 * @typedef {object} TrustedTimestamp
 * @property {"trusted"} status
 * @property {string} time The time by which the exchange existed.
 * @property {string} authority
 * @property {boolean} is_logged Whether the exchange was also in the node's log by then.
 * @property {string | null} expired The end of the authority's certificate, if it has passed without a renewal.
 */

/** @typedef {TrustedTimestamp | { status: "not-checked" } | { status: "rejected", fault: string }} Timestamp */

/**
 * @typedef {object} Valid
 * @property {"authentic" | "authentic, not witnessed" | "authentic, not timestamped" | "authentic, but not signed by the peer" | "accepted" | "consistent"} verdict
 * @property {string} fault Why the verdict is not "authentic".
 * @property {boolean} is_signed Whether the expected node signed the exchange.
 * @property {string[]} caveats Clauses that limit what the exchange shows.
 * @property {string[]} limits A sentence for each thing that the exchange does not prove.
 * @property {boolean} is_body_omitted Whether the API's error had a body that the node did not pass on.
 * @property {boolean} is_body_unread Whether the request had a body that the node did not read.
 * @property {string | null} peer_missing Why the file does not prove a response of the expected peer.
 * @property {number} status
 * @property {string} status_text
 * @property {boolean} is_cut Whether a stream was cut before its end.
 * @property {{ api: string, is_dispatched: boolean, method: string, path: string, query: string | null, may_hide_query: boolean } | null} http_request
 * @property {{ request: string[], response: string[] }} secret_headers
 * @property {{ user: string | null, is_in_node: boolean, attribution: string | null } | null} door
 * @property {{ forwarder: string | null, peer: string | null, evidence: string, vouched_end: number } | null} forwarding
 * @property {{ is: "logged" | "promised" | "unlogged", index?: string, witnesses?: { name: string, time: string }[] }} standing It has witnesses only if they meet the policy.
 * @property {Timestamp[]} timestamps
 * @property {string | null} declared_stolen The time at which the node declared the sealing key stolen.
 * @property {string[]} time_notes A clause for each timestamp, then clauses about the node's clock and a declared theft.
 * @property {string | null} input The length and SHA-256 of the input of a duplex call.
 * @property {Conversation | null} conversation
 * @property {{ name: string, value: string }[]} values The JSON values that a copy without the body discloses.
 * @property {Side} request
 * @property {Side} response
 * @property {string | null} upstream_note A clause that names the origin of an external API, escaped.
 * @property {string | null} replaced_note A clause that names the request's headers that the API did not get, escaped.
 * @property {string | null} node_error The node's explanation of its own error.
 * @property {string | null} deviation The way in which the steps break the protocol's rules.
 * @property {Layer[]} layers
 * @property {Uint8Array<ArrayBuffer>} bodies
 * @property {string} sha256
 */

/**
 * @typedef {object} Invalid
 * @property {"invalid"} verdict
 * @property {"node-did" | "peer-did" | "policy" | "key-list" | "roots" | "not-a-proof" | "other-node" | "damaged"} cause
 * @property {string} fault
 * @property {string} sha256
 */

/** @typedef {{ verdict: "needs a newer version", fault: string, sha256: string }} Newer */
/** @typedef {{ verdict: "incomplete", fault: string, sha256: string }} Incomplete */

/**
 * @typedef {object} Claim The members after `sha256` are missing if it is invalid or needs a newer version.
 * @property {"claim"} kind
 * @property {"authentic" | "made for another reader" | "consistent" | "repeated" | "needs a newer version" | "invalid"} verdict
 * @property {string} fault
 * @property {string} sha256
 * @property {string} statement A clause with what it shows.
 * @property {string} limits A clause with what it does not show.
 * @property {string} for
 * @property {string[]} caveats
 * @property {{ request: string, rows: [string, string][] }[]} [responses]
 */

/**
 * The DIDs that the reader entered, and the text that a claim must be for. `peer` may be empty. For a
 * claim, `node` may have several DIDs with spaces between them.
 * @typedef {{ node: string, peer: string, reader?: string }} Trusted
 */

/** @typedef {typeof EXTRA_NAMES[number]} ExtraName */

/**
 * The optional inputs.
 * @typedef {object} Extras
 * @property {Partial<Record<ExtraName, { name: string, sha256: string, bytes: Uint8Array }>>} files
 * @property {boolean} acceptsEarlier Like `cmtp verify --accept-stamped`.
 * @property {string} [cutoff] That option's value, as YYYY-MM-DD.
 */

/** The optional files, in the order in which the module reads them. */
export const EXTRA_NAMES = /** @type {const} */ (["policy", "keyList", "roots", "stamps"]);

/**
 * @typedef {object} Exports
 * @property {WebAssembly.Memory} memory
 * @property {(length: number) => number} input
 * @property {(node: number, peer: number, options: number) => number} report
 * @property {() => number} output
 */

/** @type {Promise<WebAssembly.Module> | undefined} */
let compiled;

/**
 * Verifies a file in a new instance of the module, so that no file affects the next.
 * @param {Trusted} trusted
 * @param {Uint8Array} file
 * @param {Extras} [extras]
 * @returns {Promise<Valid | Invalid | Newer | Incomplete | Claim>}
 */
export async function verify(trusted, file, { files, acceptsEarlier, cutoff } = { files: {}, acceptsEarlier: false }) {
  compiled ??= WebAssembly.compile(Uint8Array.from(atob(MODULE), it => it.charCodeAt(0)));
  const exports = /** @type {Exports} */ ((await WebAssembly.instantiate(await compiled)).exports);
  const lengths = Object.fromEntries(EXTRA_NAMES.map(name => [name, files[name]?.bytes.length]));
  const json = JSON.stringify({ ...lengths, reader: trusted.reader, acceptsEarlier, cutoff: cutoff ? Math.max(0, Date.parse(cutoff)) || 0 : null, now: Date.now() });
  const [node, peer, options] = [trusted.node, trusted.peer, json].map(it => new TextEncoder().encode(it));
  const parts = [node, peer, options, ...EXTRA_NAMES.map(name => files[name]?.bytes ?? new Uint8Array()), file];
  // WebAssembly returns signed numbers. A call can grow the memory, which replaces its buffer.
  let offset = exports.input(parts.reduce((sum, it) => sum + it.length, 0)) >>> 0;
  for (const part of parts) {
    new Uint8Array(exports.memory.buffer, offset).set(part);
    offset += part.length;
  }
  const length = exports.report(node.length, peer.length, options.length) >>> 0;
  const output = new Uint8Array(exports.memory.buffer, exports.output() >>> 0);
  return { ...JSON.parse(new TextDecoder().decode(output.subarray(0, length))), bodies: output.subarray(length) };
}

/**
 * Returns the hash that every report has. `crypto.subtle` is missing if the page is served over plain HTTP.
 * @param {Uint8Array} file
 */
export async function sha256(file) {
  return (await verify({ node: "", peer: "" }, file)).sha256;
}

/** The module in Base64. It is part of the script, so that the script's hash covers it. */
const MODULE = "{{module}}";
