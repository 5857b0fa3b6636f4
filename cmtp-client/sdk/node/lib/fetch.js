// A `fetch` that sends requests through the door's gateway, in this process.

import { STATUS_CODES } from "node:http";

import { only, optional, text } from "./arguments.js";
import { run } from "./bridge.js";
import { UsageError } from "./errors.js";
import { readBody, streamOf } from "./fetch/bodies.js";
import { saveProof } from "./save.js";

/** @typedef {{ method: string, url: URL, headers: Headers, body: Buffer }} Hop */

/** @type {WeakMap<Response, import("./index.js").StoredProof>} */
const proofs = new WeakMap();

/** @type {typeof import("./index.js").proofOf} */
export function proofOf(response) {
  const proof = proofs.get(response);
  if (proof) return proof;
  throw new UsageError(`this response (status ${response?.status}) has no proof; it is not from fetchFor, or the node did not sign it`);
}

/** @type {import("./native.js").Library["fetchFor"]} */
export function fetchFor(node, name, options) {
  const { proofs, tsa, witnesses } = only(options, ["proofs", "tsa", "witnesses"]);
  const api = node.api(text("api", name), optional(text, "proofs", proofs), optional(text, "tsa", tsa), optional(text, "witnesses", witnesses));
  return async (input, init) => {
    // The signal of a new Request stops following its source once that Request is collected.
    const signal = (init?.signal === undefined && input instanceof Request ? input.signal : init?.signal) ?? undefined;
    const request = new Request(input, { ...init, signal: null });
    signal?.throwIfAborted();
    const { method, headers, redirect } = request;
    if (!headers.has("accept")) headers.set("accept", "*/*");
    /** @type {Hop} */
    let hop = { method, url: new URL(request.url), headers, body: await readBody(request, signal) };
    for (let redirects = 0; ; redirects++) {
      const response = await send(api, hop, signal);
      const next = redirect === "manual" ? undefined : nextHop(hop, response);
      // Another origin is not behind the node, so a redirect there is returned.
      if (!next || (redirect === "follow" && next.url.origin !== hop.url.origin)) {
        return decorated(response, hop.url.href, redirects > 0);
      }
      await response.body?.cancel();
      if (redirect === "error") throw new TypeError(`unexpected redirect to ${next.url}`);
      if (redirects === REDIRECTS_MAX) throw new TypeError(`more than ${REDIRECTS_MAX} redirects, the last to ${next.url}`);
      hop = next;
    }
  };
}

/**
 * @param {import("./native.js").Api} api
 * @param {Hop} hop
 * @param {AbortSignal | undefined} signal
 */
async function send(api, { method, url, headers: sent, body: data }, signal) {
  url.hash = "";
  /** @type {[string, Buffer][]} */
  const pairs = [...sent].map(([name, value]) => [name, Buffer.from(value, "latin1")]);
  const { status, headers: received, body, proof } = await run(() => api.send(method, url.href, pairs, data), signal);
  const headers = new Headers();
  for (const [name, value] of received) headers.append(name, value.toString("latin1"));
  const hasBody = method !== "HEAD" && ![204, 205, 304].includes(status);
  if (!hasBody) body.close();
  const stream = hasBody ? streamOf(body, headers.get("content-encoding"), signal) : null;
  const response = new Response(stream, { status, statusText: STATUS_CODES[status], headers });
  if (proof) {
    const read = () => run(() => proof.read());
    proofs.set(response, { id: proof.id(), read, save: async (file) => saveProof(file, await read()) });
  }
  return response;
}

/**
 * Sets the properties that the constructor of `Response` can't. A clone has them too, and the proof.
 * @param {Response} response
 * @param {string} url
 * @param {boolean} redirected
 * @returns {Response}
 */
function decorated(response, url, redirected) {
  const clone = () => {
    const [copy, proof] = [Response.prototype.clone.call(response), proofs.get(response)];
    if (proof) proofs.set(copy, proof);
    return decorated(copy, url, redirected);
  };
  return Object.defineProperties(response, { url: { value: url }, redirected: { value: redirected }, clone: { value: clone } });
}

/**
 * Returns the request that a redirect asks for, as in the Fetch standard.
 * @param {Hop} hop
 * @param {Response} response
 * @returns {Hop | undefined}
 */
function nextHop(hop, { status, headers }) {
  const location = headers.get("location");
  if (location === null || ![301, 302, 303, 307, 308].includes(status) || !URL.canParse(location, hop.url.href)) return undefined;
  const url = new URL(location, hop.url);
  const becomesGet = status === 303 ? hop.method !== "HEAD" : status < 303 && hop.method === "POST";
  if (!becomesGet) return { ...hop, url };
  const kept = [...hop.headers].filter(([name]) => !name.startsWith("content-"));
  return { method: "GET", url, headers: new Headers(kept), body: Buffer.alloc(0) };
}

const REDIRECTS_MAX = 20;
