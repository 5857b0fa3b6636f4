// The list of calls: its pages, its live updates, and its notes on what was not searched.

import { ApiError, lines, request } from "./api.js";
import { count, day, isAbort, link, make, message, moment, one } from "./elements.js";
import { suggestUsers } from "./filters.js";
import { Pages } from "./pages.js";
import { precedes, row } from "./row.js";
import { OTHER, currentTrace, currentView, go, hasFilters, queryOf } from "./view.js";

/** @import { Api, Call, MissingNode } from "./api.js" */
/** @import { Filters } from "./view.js" */

/** The calls for one set of filters, until `signal`. */
export class List {
  /** @type {Map<string, Call>} */
  calls = new Map();
  /** @type {Map<string, Call>} */
  unsearched = new Map();
  /** New calls that wait while the user reads older ones. @type {Map<string, Call>} */
  waiting = new Map();
  erased = 0;
  damaged = 0;
  expiredBefore = "";
  /** Clauses on calls that no search can find. @type {string[]} */
  notes = [];
  /** The nodes of a fleet whose calls may be missing. @type {Map<number, MissingNode>} */
  missing = new Map();
  /** The number of new calls that the list lacks. */
  omitted = 0;
  /** The numbers that the notes show. */
  noted = "";

  /**
   * @param {Api[]} apis
   * @param {Filters} filters
   * @param {AbortSignal} signal
   * @param {() => void} onCall Called when calls have arrived live.
   */
  constructor(apis, filters, signal, onCall) {
    this.api = apis[0];
    this.pages = new Pages(apis);
    this.filters = filters;
    this.signal = signal;
    this.onCall = onCall;
    one("#calls ol").replaceChildren();
    one("#waiting").onclick = () => {
      scrollTo(0, 0);
      this.release();
    };
    addEventListener("scroll", () => isReading() || this.release(), { signal });
    this.showNotes();
    this.showWaiting();
    showLive("");
  }

  /** Loads older calls, until it has a page of them or has searched for a while. */
  async loadMore() {
    const wanted = this.calls.size + PAGE;
    const isId = this.filters.id.replaceAll("-", "").length === 32;
    const isEnough = () => this.calls.size >= wanted || this.unsearched.size >= ROWS_MAX || (isId && this.calls.size > 0);
    let reached = "";
    showEnd("Searching…");
    try {
      const pagesMax = PAGES_AT_ONCE * this.pages.sources.length;
      for (let pages = 0; pages === 0 || (pages < pagesMax && !this.pages.isDone && !isEnough()); pages++) {
        const page = await this.pages.next({ ...queryOf(this.filters), limit: String(PAGE) }, this.signal);
        if (page.live !== undefined && !(Date.parse(`${this.filters.until}Z`) < Date.now())) this.follow(page.live);
        this.erased = this.pages.count("erased");
        this.damaged = this.pages.count("damaged");
        this.expiredBefore = page.expired_before ?? "";
        this.notes = page.notes ?? [];
        for (const node of page.missing_nodes ?? []) this.missing.set(node.number, node);
        this.add(page.calls, page.unsearched);
        reached = this.pages.reached ? `Searched back to ${moment(this.pages.reached)}` : "";
        showEnd(`${reached}…`);
      }
    } catch (error) {
      if (isAbort(error)) return;
      const retry = error instanceof ApiError && error.status === 410 ? () => location.reload() : () => this.loadMore();
      return showEnd(make("span", { className: "failure" }, message(error)), link("Try again", retry));
    }
    if (this.pages.isDone) this.showTotal();
    else showEnd(`${reached}.`, link("Show older calls", () => this.loadMore()));
  }

  /**
   * Follows new calls. The node ends each stream after five minutes.
   * @param {string} cursor
   */
  async follow(cursor) {
    while (!this.signal.aborted) {
      // The journal must not say that somebody watched a hidden tab.
      if (document.hidden) await new Promise(resolve => document.addEventListener("visibilitychange", resolve, { once: true }));
      try {
        const query = { ...queryOf(this.filters), live: "true", cursor };
        const response = await request(`${this.api.base}/calls`, query, { signal: this.signal });
        showLive("Live");
        for await (const batch of lines(response)) {
          cursor = batch.findLast(line => line.cursor)?.cursor ?? cursor;
          this.receive(batch);
        }
      } catch (error) {
        if (this.signal.aborted) return;
        if (error instanceof ApiError && error.status < 500 && error.status !== 429) return showLive(`Not live. ${message(error)}`);
        showLive("Reconnecting…");
      }
      await new Promise(resolve => setTimeout(resolve, RECONNECT_AFTER));
    }
  }

  /** @param {{ call?: Call, unsearched?: Call, omitted?: number, missing_nodes?: MissingNode[] }[]} batch */
  receive(batch) {
    const calls = batch.flatMap(line => line.call ?? []);
    for (const call of calls.filter(call => !this.calls.has(call.name))) {
      if (this.calls.size + this.waiting.size < ROWS_MAX || this.waiting.has(call.name)) this.waiting.set(call.name, call);
      else this.omitted++;
    }
    for (const line of batch) this.omitted += line.omitted ?? 0;
    const missing = batch.findLast(line => line.missing_nodes)?.missing_nodes;
    // The calls of a node that has recovered arrive live.
    for (const node of missing ? this.missing.values() : []) if (["silent", "trouble"].includes(node.reason)) this.missing.delete(node.number);
    for (const node of missing ?? []) this.missing.set(node.number, node);
    const unsearched = this.unsearched.size < ROWS_MAX ? batch.flatMap(line => line.unsearched ?? []) : [];
    this.add(calls.filter(call => this.calls.has(call.name)), unsearched);
    if (isReading()) this.showWaiting();
    else this.release();
    if (calls.length > 0) this.onCall();
  }

  release() {
    if (this.waiting.size === 0) return;
    this.add([...this.waiting.values()], [], "new");
    this.waiting.clear();
    this.showWaiting();
    if (this.pages.isDone) this.showTotal();
  }

  /**
   * Inserts or updates rows, and leaves the others alone, so that the focus stays.
   * @param {Call[]} calls
   * @param {Call[]} unsearched
   */
  add(calls, unsearched, className = "") {
    const list = one("#calls ol");
    for (const call of calls) {
      const item = Object.assign(row(call), { className });
      const next = items().find(other => !precedes(item, other));
      const hadFocus = this.calls.has(call.name) && next?.contains(document.activeElement);
      list.insertBefore(item, next ?? null);
      if (this.calls.has(call.name)) next?.remove();
      if (hadFocus) item.querySelector("a")?.focus();
      this.calls.set(call.name, call);
    }
    for (const call of unsearched) this.unsearched.set(call.name, call);
    let previous = "";
    for (const item of calls.length > 0 ? items() : []) {
      const { time = "" } = item.dataset;
      if (time.slice(0, 10) === previous) delete item.dataset.day;
      else item.dataset.day = day(time);
      previous = time.slice(0, 10);
    }
    suggestUsers(calls.map(call => call.user ?? call.caller));
    markCurrent();
    this.showNotes();
  }

  showWaiting() {
    Object.assign(one("#waiting"), { hidden: this.waiting.size === 0, textContent: `↑ ${count(this.waiting.size, "new call")}` });
  }

  showTotal() {
    const { id } = this.filters;
    if (this.calls.size > 0) return showEnd(`${count(this.calls.size, "call")}. There are no older ones${hasFilters(this.filters) ? " that match" : ""}.`);
    if (id && this.missing.size === 0 && this.api.views.includes("proofs")) return showEnd(make("b", {}, "No call has this ID"), "A new call can take some seconds to appear.", link("Search for it as text", () => go({ id: "", text: id })));
    if (hasFilters(this.filters) || currentTrace() || this.missing.size > 0) return showEnd(make("b", {}, this.unsearched.size + this.erased + this.damaged + this.missing.size > 0 ? "No match in the calls that could be searched" : "No call matches"));
    if (this.pages.sources.length > 1) return showEnd(make("b", {}, "No calls yet"));
    if (!this.api.general) {
      const target = this.api.name === OTHER ? "0xS:echo" : `0xSW:${this.api.name}:NAME`;
      return showEnd(make("b", {}, "No calls yet"), "Make one, and it appears here.", make("pre", { className: "command", tabIndex: 0 }, `cmtp call cmtp://HOST/${target} --login`));
    }
    const command = `curl -H "Authorization: Bearer $KEY" ${this.api.url ?? "https://HOST"}/`;
    const local = this.api.url?.startsWith("https://localhost") ? " --insecure" : "";
    const key = this.api.own ? "" : `KEY=$(cmtpd api-key add trial --for ${this.api.name})\n`;
    showEnd(make("b", {}, "No calls yet"), "Make one, and it appears here.", make("pre", { className: "command", tabIndex: 0 }, key + command + local));
  }

  showNotes() {
    const note = (/** @type {(Node | string)[]} */ ...content) => make("p", { className: "note open" }, ...content);
    const state = [this.unsearched.size, this.erased, this.damaged, this.omitted, this.expiredBefore, this.notes, [...this.missing.keys()]].join();
    if (state === this.noted) return;
    this.noted = state;
    const unsearched = [...this.unsearched.values()].map(call => make("li", {},
      make("a", { href: row(call).querySelector("a")?.href ?? "" }, `${call.method} ${call.path}`), `: ${call.reason}`));
    one("#notes").replaceChildren(
      ...(this.omitted > 0 ? [note(`${count(this.omitted, "new call")} not shown. `, link("Refresh", () => location.reload()))] : []),
      ...[...this.missing.values()].map(node => note(`Calls to the node ${node.name} may be missing here, in the chart and in downloads, because ${ABSENCES.get(node.reason)}.`)),
      ...(this.damaged > 0 ? [note(`${count(this.damaged, "damaged call")} may match too. Tell the node's operator.`)] : []),
      ...(this.erased > 0 ? [make("p", { className: "note plain" }, `${count(this.erased, "erased or expired call")} may have matched too.`)] : []),
      ...(this.expiredBefore ? [make("p", { className: "note plain" }, `Calls before ${moment(this.expiredBefore)} may have expired.`)] : []),
      ...this.notes.map(text => make("p", { className: "note plain" }, `${text[0].toUpperCase()}${text.slice(1)}.`)),
      ...(unsearched.length > 0 ? [make("details", { className: "note open" },
        make("summary", {}, `${count(unsearched.length, "call")} could not be fully searched, and may match too`), make("ul", {}, ...unsearched))] : []),
    );
  }
}

/** Marks the row of the call that is open. */
export function markCurrent() {
  const { call } = currentView();
  for (const item of items()) item.ariaCurrent = item.dataset.name === call ? "true" : null;
}

function items() {
  return /** @type {HTMLElement[]} */ ([...one("#calls ol").children]);
}

/** Returns whether new rows would move those that the user is looking at. */
function isReading() {
  return one("#calls .list").getBoundingClientRect().top < 0;
}

/** @param {(Node | string)[]} content */
function showEnd(...content) {
  one("#end").replaceChildren(...content.map(it => (typeof it === "string" ? make("span", {}, it) : it)));
}

/** @param {string} text */
function showLive(text) {
  Object.assign(one("#live"), { textContent: text, className: text === "Live" ? "good" : "open" });
}

const ABSENCES = new Map([
  ["lost", "it was lost"],
  ["revoked", "it was revoked"],
  ["silent", "it has stopped reporting"],
  ["trouble", "it is late with its archive, or reports trouble"],
  ["damaged", "its archive is damaged"],
]);
const PAGE = 50;
/** Each takes up to a second. */
const PAGES_AT_ONCE = 30;
/** Live updates add no rows beyond this. */
const ROWS_MAX = 1000;
const RECONNECT_AFTER = 2000;
