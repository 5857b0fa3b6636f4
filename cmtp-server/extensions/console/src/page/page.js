// Logs in, and shows the view that the address names.

import { credential } from "./api.js";
import { showChart } from "./chart.js";
import { showCall } from "./detail.js";
import { showDownloads } from "./downloads.js";
import { link, make, moment, one, showError, showNotice } from "./elements.js";
import { fault, forgetUsers, showFilters } from "./filters.js";
import { List, clearList, markCurrent } from "./list.js";
import { borrowLogin, finishLogin, logOut, showLogin } from "./login.js";
import { readSession, watchSession } from "./session.js";
import { ALL, OTHER, address, addressOfTab, currentTrace, currentView, isLooks } from "./view.js";

/** @import { Api, Session } from "./api.js" */
/** @import { Filters } from "./view.js" */

/** A part of the page, which is loaded again only when its key changes. */
class Part {
  key = "";
  controller = new AbortController();

  /**
   * @param {unknown} key
   * @param {(signal: AbortSignal) => unknown} load
   */
  update(key, load) {
    if (JSON.stringify(key) === this.key) return;
    this.stop();
    this.key = JSON.stringify(key);
    load(this.controller.signal);
  }

  /** Ends its requests. It stays empty until its key changes. */
  stop() {
    this.controller.abort();
    this.controller = new AbortController();
  }
}

const parts = { list: new Part(), chart: new Part(), call: new Part() };
/** @type {Session | undefined} */
let session;
/** Updates the chart soon, because there are new calls. */
let refreshChart = () => {};

// A link that is pasted into this tab changes only the fragment. Unlike `hashchange`, this event precedes any further click.
addEventListener("popstate", () => {
  if (location.hash.startsWith("#code=")) return location.reload();
  // An error about one call must not seem to be about the next.
  showNotice("");
  show(true);
});
addEventListener("commit", () => show());
// Enter searches again. It may commit the form twice, so this precedes both times.
one("#filters").addEventListener("keydown", ({ key, target }) => key === "Enter" && target instanceof HTMLInputElement && outdate());
addEventListener("keydown", onKey);
addEventListener("logout", event => leave().then(() => showError(/** @type {CustomEvent} */ (event).detail), showError));
one("#account button").onclick = logOut;
finishLogin().catch(showError).then(() => (credential.get() ? enter() : showLogin(enter).then(() => borrowLogin(enter)))).catch(showError);

async function enter() {
  session = await readSession();
  one("#login").hidden = true;
  one("#account").hidden = false;
  one("#account bdi").textContent = session.user;
  show(true);
  watchSession(session, { onErasure, onPermits });
}

/** Removes all that the last user has seen. */
async function leave() {
  session = undefined;
  dropCalls();
  one("#apis").replaceChildren();
  one("#console").hidden = one("#account").hidden = true;
  await showLogin(async () => location.reload());
}

/** Removes all that the page shows of calls. */
function dropCalls() {
  for (const part of Object.values(parts)) part.stop();
  clearList();
  forgetUsers();
  for (const selector of ["#call", "#chart"]) one(selector).replaceChildren();
}

/** Makes the next `show` load all parts again. */
function outdate() {
  for (const part of Object.values(parts)) part.key = "";
}

/** @param {Session} latest */
function onPermits(latest) {
  session = latest;
  dropCalls();
  outdate();
  showNotice("");
  show(true);
}

function onErasure() {
  const loadAgain = () => {
    outdate();
    show();
  };
  dropCalls();
  const { call, filters: { text, id, user, path } } = currentView();
  // The journal records each request, so it would again have the name that was just erased.
  if (!(call || text || id || user || path)) return loadAgain();
  for (const selector of ["#call", one("#calls").hidden ? "#chart" : "#end"]) {
    one(selector).replaceChildren(make("p", { className: "absent" }, "Calls may have been erased since this was loaded. ", link("Load again", loadAgain)));
  }
}

/** @param {string} notice The reason that there is no view. */
function showNothing(notice) {
  dropCalls();
  outdate();
  one("#console").hidden = true;
  document.title = "CMTP console";
  showNotice(notice);
}

/** @param {boolean} [isNewAddress] Whether the form must follow the address, and not the other way round. */
function show(isNewAddress) {
  if (!session) return;
  if (session.apis.length === 0) {
    showTabs([]);
    return showNothing(`No policy lets ${session.user} see any calls. Ask the node's operator for access.`);
  }
  if (!currentView().api) history.replaceState(null, "", `#/${session.apis[0].name}`);
  const name = currentView().api;
  const lists = session.apis.filter(it => !isLooks(it.name) && it.views.includes("calls"));
  const joined = lists.filter(it => !it.own && it.name !== OTHER);
  const traced = currentTrace() ? lists.filter(it => it.views.includes("proofs")) : [];
  const tabs = [...(joined.length > 1 ? [join(joined, ALL)] : []), ...session.apis, ...(traced.length > 0 ? [join(traced, name)] : [])];
  const api = tabs.find(it => it.name === name);
  const listed = currentTrace() ? traced : name === ALL ? joined : api ? [api] : [];
  if (api && isNewAddress) showFilters(api, listed);
  showTabs(tabs);
  if (!api) return showNothing(`You can't see the calls in the tab ${label(name)}.`);
  one("#console").hidden = false;
  const view = currentView();
  showTitle(api, listed);
  showDownloads(api, session.user);
  const key = [name, view.filters, fault];
  one("#calls").hidden = !api.views.includes("calls") && !fault;
  // Drawing the chart of looks is a look, which would draw it again.
  parts.list.update(key, signal => (fault || one("#calls").hidden ? clearList(fault) : new List(listed, view.filters, signal, () => isLooks(name) || refreshChart()).loadMore()));
  one("#chart").hidden = !api.views.includes("usage");
  parts.chart.update(key, signal => (fault || one("#chart").hidden ? one("#chart").replaceChildren() : followChart(api, view.filters, signal)));
  const wasOpen = !one("#call").hidden;
  one("#call").hidden = !view.call;
  one("#console").classList.toggle("split", Boolean(view.call));
  if (isNewAddress && wasOpen && !view.call) one("#calls [aria-current] a")?.focus();
  markCurrent();
  const { exports } = session;
  const called = listed.find(it => it.name === view.to) ?? listed[0];
  parts.call.update([called.name, view.call, view.of, view.filters.text], signal => view.call && showCall(called, view, exports, signal));
  // On a small screen, the call replaces the list.
  if (isNewAddress && view.call && !one("#calls").offsetParent) one("#call").focus();
}

/** Keeps the links, because a field that loses the focus to one of them gets here before its click. @param {Api[]} tabs */
function showTabs(tabs) {
  const links = one("#apis").querySelectorAll("a");
  for (const [at, { name, removed }] of tabs.entries()) {
    const tab = links[at] ?? one("#apis").appendChild(make("a"));
    const text = label(name) + (removed ? " (removed)" : "");
    Object.assign(tab, { href: addressOfTab(name), ariaCurrent: name === currentView().api ? "page" : null }, tab.textContent === text ? {} : { textContent: text });
  }
  for (const tab of [...links].slice(tabs.length)) tab.remove();
}

/** @param {string} name */
function label(name) {
  if (name === ALL) return "All APIs";
  if (name === OTHER) return "Other targets";
  if (isLooks(name)) return "Who looked";
  return name.startsWith("trace:") ? "Trace" : name;
}

/**
 * Returns the tab that lists the calls of all `apis`. It has no chart.
 * @param {Api[]} apis
 * @param {string} name
 * @returns {Api}
 */
function join(apis, name) {
  return { ...apis[0], name, removed: false, views: ["calls", "proofs"].filter(view => apis.every(it => it.views.includes(view))) };
}

/**
 * @param {Api} api The tab.
 * @param {Api[]} listed
 */
function showTitle(api, listed) {
  const names = listed.map(it => (it.name === OTHER ? "other targets" : it.name)).join(", ");
  const trace = currentTrace();
  const title = trace ? "Calls of one trace" : isLooks(api.name) ? "Requests to this console" : api.own ? `Your calls to ${names}` : `Calls to ${names}`;
  one("#console h1").textContent = title;
  document.title = `${title} · CMTP console`;
  const scope = trace ? `Trace ${trace}. Searched: ${names}.`
    : isLooks(api.name) ? "The journal records each request, but not what the node returned."
    : api.since ? `Since your key was added on ${moment(api.since)}.` : "";
  Object.assign(one("#scope"), { textContent: scope, hidden: !scope });
}

/**
 * Draws the chart, and again after new calls. That is a search, so a large one is repeated rarely.
 * @param {Api} api
 * @param {Filters} filters
 * @param {AbortSignal} signal
 */
async function followChart(api, filters, signal) {
  while (!signal.aborted) {
    const changed = new Promise(resolve => (refreshChart = () => resolve(undefined)));
    const calls = await showChart(api, filters, signal);
    if (calls === Infinity) return;
    const pause = calls === undefined ? 60_000 : Math.max(Math.min(1000 + 200 * calls, 60_000), 10 * calls);
    await Promise.all([changed, new Promise(resolve => setTimeout(resolve, pause))]);
  }
}

/** @param {KeyboardEvent} event */
function onKey(event) {
  const focused = document.activeElement;
  if (!session || event.ctrlKey || event.metaKey || event.altKey || focused?.matches("input, select")) return;
  if (event.key === "Escape" && currentView().call) location.hash = address({});
  if (event.key === "/") {
    one("#filters input").focus();
    event.preventDefault();
  }
  if (!["ArrowDown", "ArrowUp"].includes(event.key) || !focused?.closest("#calls ol")) return;
  const links = [...one("#calls ol").querySelectorAll("a:not([hidden] *)")];
  /** @type {HTMLElement | undefined} */ (links[links.indexOf(focused) + (event.key === "ArrowDown" ? 1 : -1)])?.focus();
  event.preventDefault();
}
