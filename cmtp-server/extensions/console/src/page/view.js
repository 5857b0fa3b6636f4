// The state of the page, which is in the address so that each view can be shared: #/API?FILTERS&call=NAME&of=USER
// With `*` for all APIs, or `trace:ID` for the calls of a trace, `to` has the API of the call.

/** @typedef {Record<(typeof FILTERS)[number], string>} Filters */
/** @typedef {{ api: string, filters: Filters, call: string, of: string, to: string }} View */

export const ALL = "*";
/** The tab with the targets that no API has. */
export const OTHER = "_other";
const FILTERS = /** @type {const} */ (["text", "id", "user", "since", "until", "status", "method", "path"]);
export const NO_FILTERS = /** @type {Filters} */ (Object.fromEntries(FILTERS.map(name => [name, ""])));

/** @returns {View} */
export function currentView() {
  const [, api = "", query = ""] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  const parameters = new URLSearchParams(query);
  const value = (/** @type {string} */ name) => parameters.get(name) ?? "";
  const filters = /** @type {Filters} */ (Object.fromEntries(FILTERS.map(name => [name, value(name)])));
  return { api, filters, call: value("call"), of: value("of"), to: value("to") };
}

/**
 * Returns the address of the current view with other filters, with another call, or in another tab.
 * @param {Partial<Filters> & { call?: string, of?: string, to?: string }} changes
 */
export function address(changes, api = currentView().api) {
  const query = new URLSearchParams(Object.entries({ ...currentView().filters, ...changes }).filter(([, value]) => value));
  return `#/${api}${query.size > 0 ? "?" : ""}${query}`;
}

/** Returns the address of another tab, with the filters that mean the same there. @param {string} api */
export function addressOfTab(api) {
  const own = currentView().api;
  if (isLooks(api) !== isLooks(own)) return address({ ...NO_FILTERS, since: currentView().filters.since, until: currentView().filters.until }, api);
  return address((api === OTHER) === (own === OTHER) ? {} : { method: "", path: "" }, api);
}

/** Returns the parameters with which the list and the downloads select their calls. @param {Filters} filters */
export function queryOf({ text, ...filters }) {
  return { ...filters, ...senderOf(filters), search: text, trace: currentTrace() };
}

/** Returns the parameters for a user, or for a caller's DID. @param {{ user: string }} filters */
export function senderOf({ user }) {
  return user.startsWith("did:") ? { user: "", caller: user } : { user, caller: "" };
}

/** Returns the ID of the trace whose calls are listed, or an empty string. */
export function currentTrace() {
  return /^trace:([0-9a-f]{32})$/.exec(currentView().api)?.[1] ?? "";
}

/**
 * @param {Filters} left
 * @param {Filters} right
 */
export function areSame(left, right) {
  return FILTERS.every(name => left[name] === right[name]);
}

/** @param {Filters} filters */
export function hasFilters(filters) {
  return Object.values(filters).some(Boolean);
}

/** Returns whether the calls of an API are the requests to this console. @param {string} api */
export function isLooks(api) {
  return api === "console";
}
