// The search box and the filters, which read and change the address.

import { make, one } from "./elements.js";
import { nameOf } from "./row.js";
import { OTHER, currentTrace, currentView, go, hasFilters, isLooks } from "./view.js";

/** @import { Api } from "./api.js" */
/** @import { Filters } from "./view.js" */

const form = /** @type {HTMLFormElement} */ (one("#filters"));
/** @type {string[]} */
let users = [];
let canSearchText = false;
/** The first part of most users' ids. */
let source = "";

form.onsubmit = (/** @type {Event} */ event) => {
  event.preventDefault();
  apply();
};
form.onchange = (/** @type {Event} */ event) => {
  const isCustom = event.target === field("period") && field("period").value === "custom";
  if (isCustom) showCustom(true);
  // A date changes with each digit, and the journal records each search.
  else if (!isDate(event.target) && event.target !== field("text")) apply();
};
form.addEventListener("focusout", event => isDate(event.target) && apply());
field("text").oninput = () => field("text").value || apply();
one("#clear").onclick = () => (location.hash = `#/${currentView().api}`);
one("#toggle").onclick = () => (one("#toggle").ariaExpanded = String(form.classList.toggle("expanded")));

/**
 * @param {Api} api
 * @param {Filters} filters
 */
export function showFilters(api, filters) {
  canSearchText = api.views.includes("proofs");
  source = api.source;
  field("text").placeholder = isLooks(api.name) ? "Customer, call ID or text" : canSearchText ? "Text, ID or proof link" : "ID or proof link";
  for (const label of document.querySelectorAll(".who")) label.textContent = isLooks(api.name) ? "Viewer" : api.general ? "User" : "Caller";
  one("#where").textContent = api.name === OTHER ? "Target" : "Path";
  field("text").value = filters.id || filters.text;
  for (const name of /** @type {const} */ (["user", "status", "method", "path"])) set(name, filters[name]);
  const isCustom = Boolean(filters.until) || /^\d{4}-/.test(filters.since);
  set("period", isCustom ? "custom" : filters.since);
  for (const name of /** @type {const} */ (["since", "until"])) field(name).value = isCustom ? withTime(filters[name]) : "";
  showCustom(isCustom);
  /** @type {HTMLElement} */ (field("user").parentElement).hidden = api.own;
  /** @type {HTMLElement} */ (field("method").parentElement).hidden = api.name === OTHER;
  // A trace has both paths and targets.
  /** @type {HTMLElement} */ (field("path").parentElement).hidden = Boolean(currentTrace());
  one("#clear").hidden = !hasFilters(filters);
  const active = [filters.since || filters.until, filters.user, filters.status, filters.method, filters.path].filter(Boolean).length;
  one("#toggle").textContent = active > 0 ? `Filters (${active})` : "Filters";
}

/** Suggests these users too. @param {(string | null)[]} seen */
export function suggestUsers(seen) {
  const all = [...new Set([...users, ...seen.filter(it => it !== null)])].slice(0, SUGGESTIONS_MAX).sort();
  if (all.length === users.length) return;
  users = all;
  one("#users").replaceChildren(...users.map(value => make("option", { value })));
}

function apply() {
  const period = field("period").value;
  const [since, until] = period === "custom" ? [field("since").value, field("until").value] : [period, ""];
  const { status, method, path } = Object.fromEntries(["status", "method", "path"].map(name => [name, field(name).value.trim()]));
  go({ ...search(field("text").value.trim()), user: fullUser(field("user").value.trim()), since, until, status, method, path });
}

/** Tells an ID from other text. Only the ID of a link is kept, because the rest is a secret. @param {string} typed */
function search(typed) {
  const { id, text } = currentView().filters;
  if (typed === (id || text)) return { id, text };
  const [, ...parts] = ID_FORMS.map(form => form.exec(typed)).find(Boolean) ?? [];
  const digits = parts.join("");
  if (!digits) return canSearchText ? { id: "", text: typed } : { id: typed, text: "" };
  // A look has the ID of the call that it opened in its path, with hyphens.
  return isLooks(currentView().api) && canSearchText ? { id: "", text: digits.slice(-12) } : { id: digits, text: "" };
}

/** Completes a name such as `acme` with its source. @param {string} typed */
function fullUser(typed) {
  if (!typed || typed === "anonymous" || typed.includes("/") || typed.startsWith("did:")) return typed;
  const named = users.filter(user => nameOf(user).toLowerCase().endsWith(`/${typed.toLowerCase()}`));
  return named.length === 1 ? named[0] : `${source}/${typed}`;
}

/**
 * Sets a field. A list gets an option for a value from a shared address.
 * @param {string} name
 * @param {string} value
 */
function set(name, value) {
  field(name).value = value;
  if (field(name).value !== value) field(name).append(make("option", { selected: true }, value));
}

/** @param {string} time */
function withTime(time) {
  return time.length === "2026-03-01".length ? `${time}T00:00` : time.slice(0, "2026-03-01T00:00".length);
}

/** @param {boolean} isShown */
function showCustom(isShown) {
  for (const label of form.querySelectorAll(".custom")) /** @type {HTMLElement} */ (label).hidden = !isShown;
}

/** @param {EventTarget | null} target */
function isDate(target) {
  return target === field("since") || target === field("until");
}

/** @param {string} name */
function field(name) {
  return /** @type {HTMLInputElement} */ (form.elements.namedItem(name));
}

/** A proof link, a UUID of version 7 or the name of its file, and an ID as the pages shorten it. */
const ID_FORMS = [
  /\/\.cmtp\/([0-9a-f]{32})/i,
  /^([0-9a-f]{8})-?([0-9a-f]{4})-?(7[0-9a-f]{3})-?([0-9a-f]{4})-?([0-9a-f]{12})(?:(?:\.\d+)?\.cmtp)?$/i,
  /^[0-9a-f]{8}…([0-9a-f]{8})$/i,
];
const SUGGESTIONS_MAX = 2000;
