// Requests to the console's API, whose responses `docs/reference/console.md` describes.

import { make } from "./elements.js";

/**
 * @typedef {object} Call
 * @property {string} name
 * @property {string} time
 * @property {string | null} user
 * @property {string | null} caller
 * @property {string} [member]
 * @property {string} method
 * @property {string} path
 * @property {number | null} status
 * @property {string | null} outcome
 * @property {number | null} duration_ms
 * @property {string} [reason]
 * @property {string} [api] Set in a list of several APIs.
 */

/** @typedef {{ name: string, general: boolean, url: string | null, source: string, base: string, views: string[], own: boolean, removed: boolean, since: string | null }} Api */
/** @typedef {{ name: string, number: number, reason: string }} MissingNode */
/** @typedef {{ user: string, node: string, apis: Api[], exports: string[], erasure_mark: string }} Session */

/** An error response of the node. */
export class ApiError extends Error {
  /**
   * @param {string} message
   * @param {number} status
   */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/** A cookie would also go to the other ports and the subdomains of this host. This is for one origin, and ends with the tab. */
export const credential = {
  // A tab that shows another site during a logout gets no message.
  get: () => (sessionStorage.getItem("logout") === localStorage.getItem("logout") ? sessionStorage.getItem("token") : null),
  /** @param {string} token */
  set(token) {
    const logout = localStorage.getItem("logout");
    if (logout === null) sessionStorage.removeItem("logout");
    else sessionStorage.setItem("logout", logout);
    sessionStorage.setItem("token", token);
  },
  remove: () => sessionStorage.removeItem("token"),
};

/**
 * Sends a request. After a 401, it forgets the credential and dispatches the event `logout`.
 * @param {string} path
 * @param {Record<string, string>} [query] Empty values are left out.
 * @param {{ signal?: AbortSignal, method?: string, accept?: string, token?: string }} [options]
 */
export async function request(path, query = {}, { signal, method, accept = "*/*", token } = {}) {
  const parameters = new URLSearchParams(Object.entries(query).filter(([, value]) => value));
  const bearer = token ?? credential.get();
  const headers = { accept, ...(bearer ? { authorization: `Bearer ${bearer}` } : {}) };
  const response = await fetch(`${path}?${parameters}`, { method, headers, signal, credentials: "omit" }).catch(error => {
    throw signal?.aborted ? error : Error("the node does not respond");
  });
  if (response.ok) return response;
  const problem = await response.json().catch(() => ({}));
  const error = new ApiError(problem.detail ?? `the node responded with ${response.status}`, response.status);
  if (response.status === 401 && !token && credential.get()) {
    credential.remove();
    dispatchEvent(new CustomEvent("logout", { detail: error }));
  }
  throw error;
}

/**
 * Saves a response as a file, once it is complete.
 * @param {string} path
 * @param {Record<string, string>} query
 * @param {string} [name] By default, the name that the node gives.
 */
export async function download(path, query, name) {
  const response = await request(path, query);
  const file = await response.blob().catch(() => {
    throw Error("the download broke off, so nothing was saved; try again");
  });
  save(file, name ?? /filename="([^"]*)"/.exec(response.headers.get("content-disposition") ?? "")?.[1] ?? "download");
}

/**
 * @param {Blob} file
 * @param {string} name
 */
export function save(file, name) {
  // Such a URL has this page's origin, so a browser must never show its content.
  const anchor = make("a", { href: URL.createObjectURL(new Blob([file], { type: "application/octet-stream" })), download: name });
  anchor.click();
  setTimeout(() => URL.revokeObjectURL(anchor.href), 60_000);
}

/**
 * Yields the lines of a response as JSON, in the groups in which they arrive.
 * @param {Response} response
 */
export async function* lines(response) {
  const reader = /** @type {ReadableStream<BufferSource>} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", part = await reader.read(); !part.done; part = await reader.read()) {
    const all = (rest + part.value).split("\n");
    rest = all.pop() ?? "";
    yield all.map(line => JSON.parse(line));
  }
}
