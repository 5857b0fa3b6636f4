// The search box and the filters. Only `readFilters` reads them, and every action calls that through `commit`.

import { field, make, message, one, setField } from "./elements.js";
import { fillPeriod, readPeriod, showDates } from "./period.js";
import { nameOf } from "./row.js";
import { NO_FILTERS, OTHER, address, areSame, currentTrace, currentView, hasFilters, isLooks } from "./view.js";

/** @import { Api } from "./api.js" */
/** @import { Filters } from "./view.js" */

const form = one("#filters");
/** @type {string[]} */
let users = [];
/** The tab that the form is for, and the names of the APIs in it. @type {{ api: Api, names: string[] } | undefined} */
let tab;
/** Whether the last input came from the keyboard. */
let isTyping = false;
/** The reason that the form selects nothing, if it was invalid when it was last committed. */
export let fault = "";

form.onsubmit = (/** @type {Event} */ event) => {
  event.preventDefault();
  commit();
};
form.onkeydown = () => void (isTyping = true);
form.onpointerdown = () => void (isTyping = false);
form.onchange = (/** @type {Event} */ { target }) => {
  showDates();
  // A date changes with each digit, and the journal records each search.
  if (!(isTyping && /** @type {Element} */ (target).closest(".custom"))) commit();
};
// A date and its time are one value.
form.addEventListener("focusout", ({ target, relatedTarget }) => {
  if (!/** @type {Element} */ (target).closest(".custom")?.contains(/** @type {Node | null} */ (relatedTarget))) commit();
});
field("text").oninput = () => field("text").value || commit();
one("#clear").onclick = () => {
  fill(NO_FILTERS);
  commit();
};
one("#toggle").onclick = () => (one("#toggle").ariaExpanded = String(form.classList.toggle("expanded")));

/**
 * Sets the form from the address. The address then gets the filters as the form shows them, so that none is hidden.
 * @param {Api} api
 * @param {Api[]} listed
 */
export function showFilters(api, listed) {
  tab = { api, names: listed.map(it => it.name) };
  field("text").placeholder = isLooks(api.name) ? "Customer, call ID or text" : canSearchText() ? "Words, ID or proof link" : "ID or proof link";
  for (const label of document.querySelectorAll(".who")) label.textContent = isLooks(api.name) ? "Viewer" : api.general ? "User" : "Caller";
  one("#where").textContent = api.name === OTHER ? "Target" : "Path";
  const canList = api.views.includes("calls");
  // A trace has both paths and targets.
  const isShown = { text: canList, user: !api.own, status: canList, method: canList && api.name !== OTHER, path: canList && !currentTrace() };
  for (const [name, shown] of Object.entries(isShown)) boxOf(name).hidden = !shown;
  const { filters, call, of, to } = currentView();
  fill(filters);
  const read = validate();
  if (read) history.replaceState(null, "", address({ ...read, call, of, to }));
}

/**
 * Makes the form's filters those of the address, and dispatches the event `commit`.
 * @returns {Filters | undefined} The filters, unless the form is invalid.
 */
export function commit() {
  if (!tab || one("#console").hidden) return;
  const filters = validate();
  if (filters && !areSame(filters, currentView().filters)) history.pushState(null, "", address(filters));
  dispatchEvent(new Event("commit"));
  return filters;
}

/**
 * Returns the filters that the form shows now.
 * @returns {Filters}
 * @throws If a field is invalid.
 */
export function readFilters() {
  const value = (/** @type {string} */ name) => (boxOf(name).hidden ? "" : field(name).value.trim());
  return { ...readSearch(value("text")), user: fullUser(value("user")), ...readPeriod(), status: value("status"), method: value("method"), path: readPath(value("path")) };
}

/** Suggests these users too. @param {(string | null)[]} seen */
export function suggestUsers(seen) {
  const all = [...new Set([...users, ...seen.filter(it => it !== null)])].slice(0, SUGGESTIONS_MAX).sort();
  if (all.length === users.length) return;
  users = all;
  one("#users").replaceChildren(...users.map(value => make("option", { value })));
}

export function forgetUsers() {
  users = [];
  one("#users").replaceChildren();
}

/** Reads the form, and shows each value as it was understood. */
function validate() {
  one("#clear").hidden = false;
  try {
    const filters = readFilters();
    fault = "";
    fillTexts(filters);
    one("#clear").hidden = !hasFilters(filters);
    const active = [filters.since || filters.until, filters.user, filters.status, filters.method, filters.path].filter(Boolean).length;
    one("#toggle").textContent = active > 0 ? `Filters (${active})` : "Filters";
    return filters;
  } catch (error) {
    fault = message(error);
  }
}

/** @param {Filters} filters */
function fill(filters) {
  fillTexts(filters);
  fillPeriod(filters);
  setField("status", filters.status);
  setField("method", filters.method);
}

/** @param {Filters} filters */
function fillTexts({ id, text, user, path }) {
  for (const [name, value] of Object.entries({ text: id || text, user, path })) if (field(name).value.trim() !== value) setField(name, value);
}

/** The node matches words against both the ID and the content. Only some text can be nothing but an ID. @param {string} typed */
function readSearch(typed) {
  if (!canSearchText() && !ID_FORMS.some(form => form.test(typed))) return { id: typed, text: "" };
  const digits = ID_FORMS.map(form => form.exec(typed)?.[1]).find(Boolean)?.replaceAll("-", "");
  // A look has the ID of the call that it asked for in its path, with hyphens.
  if (digits && isLooks(currentView().api) && canSearchText()) return { id: "", text: digits.slice(-12) };
  if (digits || typed === currentView().filters.id) return { id: digits ?? typed, text: "" };
  // The rest of a link is a secret, which must not reach the browser's history.
  return { id: "", text: typed.replace(/\S*\/\.cmtp\/([0-9a-f]{32})\S*/gi, "$1") };
}

/** Completes a name such as `acme` with its source. @param {string} typed */
function fullUser(typed) {
  if (!typed || typed === "anonymous" || typed.includes("/") || typed.startsWith("did:")) return typed;
  const named = users.filter(user => nameOf(user).toLowerCase().endsWith(`/${typed.toLowerCase()}`));
  return named.length === 1 ? named[0] : `${tab?.api.source}/${typed}`;
}

/** Reads a path as a page or an API's manual shows it. @param {string} typed */
function readPath(typed) {
  if (!typed || currentView().api === OTHER || /^0x[A-Z]+:/.test(typed)) return typed;
  const segments = typed.replace(/^[A-Z]+\s+/, "").replace(/^https?:\/\/[^/]*\/?/i, "/").split("/");
  if (segments.length > 1 && tab?.names.includes(segments[0])) segments[0] = "";
  const path = segments.map(it => (/^\{.*\}$/.test(it) ? "*" : it));
  if (typed.includes("?")) throw Error("Path takes no query. Remove it, or paste the path with its query into the search box");
  if (path.some(it => it.includes("*") && !/^\*\*?$/.test(it))) throw Error("In Path, * matches one whole segment, as in /v1/orders/*/refunds. For a part of a segment, use * in the search box");
  return (path[0] ? ["", ...path] : path).join("/");
}

function canSearchText() {
  return Boolean(tab?.api.views.includes("proofs"));
}

/** Returns the element that hides a field. @param {string} name */
function boxOf(name) {
  return field(name).closest("label") ?? field(name);
}

/** A proof link, the name of a proof's file, and an ID as the pages shorten it. */
const ID_FORMS = [
  /^\S*\/\.cmtp\/([0-9a-f]{32})\S*$/i,
  /^([0-9a-f]{8}(?:-?[0-9a-f]{4}){3}-?[0-9a-f]{12})(?:\.\d+)*\.(?:cmtp|\d+)$/i,
  /^[0-9a-f]{8}…([0-9a-f]{8})$/i,
];
const SUGGESTIONS_MAX = 2000;
