// Requests to the door. An exchange is displayed only after `verify` has checked it in this browser.

/**
 * An exchange that passed the checks. `cmtp-client/browser/src/lib.rs` writes all members but `file`.
 * @typedef {object} Exchange
 * @property {"authentic" | "consistent"} verdict
 * @property {Uint8Array<ArrayBuffer>} file
 * @property {string} text The path and the start of both bodies, as they are and decoded.
 * @property {string | null} id
 * @property {string} target
 * @property {Record<string, string>} fields The fields of a read of State.
 * @property {string | null} method
 * @property {string} path
 * @property {number} status
 * @property {string} status_text
 * @property {number} time Microseconds since 1970.
 * @property {number} duration Microseconds.
 * @property {string} duration_text
 * @property {string | null} body The response, if it is text.
 * @property {string} html Markup in which all content is escaped.
 */

/** @typedef {{ verdict: "invalid", fault: string }} Invalid */
/** @typedef {{ target: string, does: string, about: string }} Callable */

/**
 * @typedef {object} Exports
 * @property {WebAssembly.Memory} memory
 * @property {(length: number) => number} input
 * @property {(did: number) => number} verify
 * @property {() => number} output
 */

/** An error response of the door. */
export class DoorError extends Error {
  /**
   * @param {string} message
   * @param {number} status
   */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/** The node's address and DID, and the door's own DID. */
export const node = { address: "", did: "", you: "" };
let secret = "";
/** @type {WebAssembly.Module} */
let verifier;

/**
 * Logs in with the code from a link, or resumes this tab's login after a reload.
 * @param {string | null} code
 */
export async function enter(code) {
  secret = code ? await redeem(code) : resume();
  // A cookie would also be sent to every other port of this host. This storage is for one origin and one tab.
  sessionStorage.setItem(SECRET, secret);
  verifier = await WebAssembly.compileStreaming(fetch("verifier.wasm"));
  Object.assign(node, await (await ask("node")).json());
}

/** @param {string} code */
async function redeem(code) {
  const access = await fetch("access", { method: "POST", body: code });
  if (!access.ok) throw Error("This link was already used. The terminal of cmtp door shows a new link.");
  return access.text();
}

// Another site can navigate this tab to an address of its choice, such as that of a read. That is never a reload.
function resume() {
  const [navigation] = /** @type {PerformanceNavigationTiming[]} */ (performance.getEntriesByType("navigation"));
  const stored = ["reload", "back_forward"].includes(navigation?.type) && sessionStorage.getItem(SECRET);
  if (stored) return stored;
  // Otherwise a reload of that address, or a return to it, would log in.
  sessionStorage.removeItem(SECRET);
  history.replaceState(null, "", "#/calls");
  throw Error("This tab is not logged in. Open the link that the terminal of cmtp door shows.");
}

/**
 * @param {string} path
 * @param {AbortSignal} [signal]
 */
export async function ask(path, signal) {
  const response = await fetch(path, { headers: { authorization: `Bearer ${secret}` }, signal }).catch(error => {
    throw signal?.aborted ? error : Error("The door is closed. Restart cmtp door to continue.");
  });
  if (!response.ok) throw new DoorError(await response.text(), response.status);
  return response;
}

/**
 * Fetches an exchange, and verifies it against the node's DID in a new instance of the module.
 * @param {string} path
 * @returns {Promise<Exchange | Invalid>}
 */
export async function load(path) {
  const file = new Uint8Array(await (await ask(path)).arrayBuffer());
  const exports = /** @type {Exports} */ ((await WebAssembly.instantiate(verifier)).exports);
  const did = new TextEncoder().encode(node.did);
  const start = exports.input(did.length + file.length) >>> 0;
  const input = new Uint8Array(exports.memory.buffer, start);
  input.set(did);
  input.set(file, did.length);
  const length = exports.verify(did.length) >>> 0;
  const result = JSON.parse(new TextDecoder().decode(new Uint8Array(exports.memory.buffer, exports.output() >>> 0, length)));
  return result.verdict === "invalid" ? result : { ...result, file };
}

/**
 * Reads a target, and checks that the response is authentic and belongs to this request.
 * @param {string} target
 * @param {{ verb?: string, after?: string, version?: string, limit?: string }} [fields] If present, only State may respond.
 */
export async function read(target, fields) {
  const name = encodeURIComponent(target);
  const exchange = await load(fields ? `state/${name}/${encodeURIComponent(JSON.stringify(fields))}` : `answers/${name}`);
  if (exchange.verdict === "invalid") throw Error(`The response for ${target} is not authentic: ${exchange.fault}`);
  const hasFields = STATE_FIELDS.every(it => exchange.fields[it] === fields?.[it]);
  if (exchange.verdict !== "authentic" || exchange.target !== target.split(":[")[0] || !hasFields) {
    throw Error(`The response for ${target} is not authentic: nothing ties it to the node, or to this request`);
  }
  return exchange;
}

/** @param {Parameters<typeof read>} request */
export async function readJson(...request) {
  return JSON.parse((await read(...request)).body ?? "");
}

/** @returns {Promise<Callable[]>} */
export async function callables() {
  return (await readJson("0xI:session:targets")).targets;
}

const SECRET = "secret";
const STATE_FIELDS = /** @type {const} */ (["verb", "after", "version"]);
