// The state of the page, which is in the address so that each view can be shared: #/API?FILTERS&call=NAME&of=USER
// With `*` for all APIs, or `trace:ID` for the calls of a trace, `to` has the API of the call.

/** @typedef {Record<(typeof FILTERS)[number], string>} Filters */
/** @typedef {{ api: string, filters: Filters, call: string, of: string, to: string }} View */

export const ALL = "*";
/** The tab with the targets that no API has. */
export const OTHER = "_other";
const FILTERS = /** @type {const} */ (["text", "id", "user", "since", "until", "status", "method", "path"]);

/** @returns {View} */
export function currentView() {
  const [, api = "", query = ""] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  const parameters = new URLSearchParams(query);
  const value = (/** @type {string} */ name) => parameters.get(name) ?? "";
  const filters = /** @type {Filters} */ (Object.fromEntries(FILTERS.map(name => [name, value(name)])));
  return { api, filters, call: value("call"), of: value("of"), to: value("to") };
}

/**
 * Returns the address of the current view with other filters, or with another call.
 * @param {Partial<Filters> & { call?: string, of?: string, to?: string }} changes
 */
export function address(changes) {
  const { api, filters } = currentView();
  const query = new URLSearchParams(Object.entries({ ...filters, ...changes }).filter(([, value]) => value));
  return `#/${api}${query.size > 0 ? "?" : ""}${query}`;
}

/** @param {Parameters<typeof address>[0]} changes */
export function go(changes) {
  location.hash = address(changes);
}

/** Returns the parameters for the API. People rarely know the case of what they search for. @param {Filters} filters */
export function queryOf(filters) {
  return { ...filters, ...senderOf(filters), trace: currentTrace(), "ignore-case": filters.text ? "true" : "" };
}

/** Returns the parameters for a user, or for a caller's DID. @param {Filters} filters */
export function senderOf({ user }) {
  return user.startsWith("did:") ? { user: "", caller: user } : { user, caller: "" };
}

/** Returns the ID of the trace whose calls are listed, or an empty string. */
export function currentTrace() {
  return /^trace:([0-9a-f]{32})$/.exec(currentView().api)?.[1] ?? "";
}

/** @param {Filters} filters */
export function hasFilters(filters) {
  return Object.values(filters).some(Boolean);
}

/** Returns whether the calls of an API are the requests to this console. @param {string} api */
export function isLooks(api) {
  return api === "console";
}
