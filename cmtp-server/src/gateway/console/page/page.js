// Logs in, and shows the view that the address names.

import { ApiError, credential, download, request } from "./api.js";
import { showChart } from "./chart.js";
import { showCall } from "./detail.js";
import { make, moment, one, showError, showNotice, whileBusy } from "./elements.js";
import { showFilters } from "./filters.js";
import { List, markCurrent } from "./list.js";
import { finishLogin, showLogin } from "./login.js";
import { ALL, OTHER, currentTrace, currentView, go, isLooks, queryOf } from "./view.js";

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

  stop() {
    this.controller.abort();
    this.controller = new AbortController();
    this.key = "";
  }
}

const parts = { list: new Part(), chart: new Part(), call: new Part() };
/** @type {Session | undefined} */
let session;
/** Updates the chart soon, because there are new calls. */
let refreshChart = () => {};

// A link that is pasted into this tab changes only the fragment.
addEventListener("hashchange", () => (location.hash.startsWith("#code=") ? location.reload() : show()));
addEventListener("keydown", onKey);
addEventListener("logout", event => leave().then(() => showError(/** @type {CustomEvent} */ (event).detail), showError));
one("#account button").onclick = () => {
  credential.remove();
  location.replace("/");
};
finishLogin().catch(showError).then(() => (credential.get() ? enter() : showLogin(enter))).catch(showError);

async function enter() {
  session = /** @type {Session} */ (await (await request("/session")).json());
  one("#login").hidden = true;
  one("#account").hidden = false;
  one("#account bdi").textContent = session.user;
  if (session.apis.length === 0) showNotice(`No policy lets ${session.user} see any calls. Ask the node's operator for access.`);
  show();
}

/** Removes all that the last user has seen. */
async function leave() {
  session = undefined;
  for (const part of Object.values(parts)) part.stop();
  for (const selector of ["#apis", "#calls ol", "#notes", "#call", "#chart", "#users"]) one(selector).replaceChildren();
  one("#console").hidden = one("#account").hidden = true;
  await showLogin(async () => location.reload());
}

function show() {
  if (!session?.apis.length) return;
  if (!currentView().api) history.replaceState(null, "", `#/${session.apis[0].name}`);
  const view = currentView();
  const joined = session.apis.filter(it => !it.own && !isLooks(it.name) && it.name !== OTHER);
  const traced = currentTrace() ? session.apis.filter(it => !isLooks(it.name) && it.views.includes("proofs")) : [];
  const tabs = [...(joined.length > 1 ? [join(joined, ALL)] : []), ...session.apis, ...(traced.length > 0 ? [join(traced, view.api)] : [])];
  const api = tabs.find(it => it.name === view.api);
  one("#apis").replaceChildren(...tabs.map(it => make("a", { href: `#/${it.name}`, ariaCurrent: it === api ? "page" : null }, label(it.name))));
  one("#console").hidden = !api;
  if (!api) return showNotice(`You can't see the calls in the tab ${label(view.api)}.`);
  const listed = currentTrace() ? traced : api.name === ALL ? joined : [api];
  parts.list.update([api.name, view.filters], signal => showList(api, listed, view.filters, signal));
  one("#chart").hidden = !api.views.includes("usage");
  parts.chart.update([api.name, view.filters], signal => one("#chart").hidden || followChart(api, view.filters, signal));
  const wasOpen = !one("#call").hidden;
  one("#call").hidden = !view.call;
  one("#console").classList.toggle("split", Boolean(view.call));
  if (wasOpen && !view.call) one("#calls [aria-current] a")?.focus();
  markCurrent();
  const { exports } = session;
  const called = listed.find(it => it.name === view.to) ?? listed[0];
  parts.call.update([called.name, view.call, view.of], signal => view.call && showCall(called, view, exports, signal));
  // On a small screen, the call replaces the list.
  if (view.call && !one("#calls").offsetParent) one("#call").focus();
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
  return { ...apis[0], name, views: ["calls", "proofs"].filter(view => apis.every(it => it.views.includes(view))) };
}

/**
 * @param {Api} api The tab.
 * @param {Api[]} listed
 * @param {Filters} filters
 * @param {AbortSignal} signal
 */
function showList(api, listed, filters, signal) {
  const names = listed.map(it => (it.name === OTHER ? "other targets" : it.name)).join(", ");
  const trace = currentTrace();
  const title = trace ? "Calls of one trace" : isLooks(api.name) ? "Requests to this console" : api.own ? `Your calls to ${names}` : `Calls to ${names}`;
  one("#console h1").textContent = title;
  document.title = `${title} · CMTP console`;
  const scope = trace ? `Trace ${trace}. Searched: ${names}.` : api.since ? `Since your key was added on ${moment(api.since)}.` : "";
  Object.assign(one("#scope"), { textContent: scope, hidden: !scope });
  one("#csv").onclick = () => whileBusy(one("#csv"), () => downloadAll(`${api.base}/calls`, { ...queryOf(filters), format: "csv" }));
  one("#zip").onclick = () => whileBusy(one("#zip"), () => downloadAll(`${api.base}/proofs`, queryOf(filters)));
  one("#csv").hidden = api.name === ALL || Boolean(trace);
  one("#zip").hidden = one("#csv").hidden || !api.views.includes("proofs");
  showFilters(api, filters);
  // Drawing the chart of looks is a look, which would draw it again.
  new List(listed, filters, signal, () => isLooks(api.name) || refreshChart()).loadMore();
}

/**
 * Downloads the selection. If a fleet lacks the calls of a node, it saves the rest, and says so.
 * @param {string} path
 * @param {Record<string, string>} query
 */
async function downloadAll(path, query) {
  try {
    await download(path, query);
  } catch (error) {
    if (!(error instanceof ApiError && error.status === 409)) throw error;
    await download(path, { ...query, partial: "true" });
    showNotice("The file may lack the calls to some nodes. Its last rows name those nodes.");
  }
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
  if (event.key === "Escape" && currentView().call) go({});
  if (event.key === "/") {
    one("#filters input").focus();
    event.preventDefault();
  }
  if (!["ArrowDown", "ArrowUp"].includes(event.key) || !focused?.closest("#calls ol")) return;
  const links = [...one("#calls ol").querySelectorAll("a")];
  links[links.findIndex(it => it === focused) + (event.key === "ArrowDown" ? 1 : -1)]?.focus();
  event.preventDefault();
}
