// The list of calls: its pages, and its live updates.

import { ApiError, lines, request } from "./api.js";
import { count, day, link, make, message, moment, one } from "./elements.js";
import { suggestUsers } from "./filters.js";
import { foldPages } from "./looks.js";
import { Notes } from "./notes.js";
import { Pages } from "./pages.js";
import { timeOf } from "./period.js";
import { precedes, row } from "./row.js";
import { OTHER, currentTrace, currentView, hasFilters, isLooks, queryOf } from "./view.js";

/** @import { Api, Call, MissingNode } from "./api.js" */
/** @import { Filters } from "./view.js" */

/** Whether a mouse or a pen is over the list. A finger leaves no pointer behind. */
let isPointedAt = false;
one("#calls .list").onpointerenter = ({ pointerType }) => void (isPointedAt = pointerType !== "touch");
one("#calls .list").onpointerleave = () => void (isPointedAt = false);

/** The calls for one set of filters, until `signal`. */
export class List {
  /** @type {Map<string, Call>} */
  calls = new Map();
  /** New calls that wait while the user reads older ones. @type {Map<string, Call>} */
  waiting = new Map();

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
    this.query = { ...queryOf(filters), unsearched: "count" };
    this.signal = signal;
    this.onCall = onCall;
    clearList();
    this.notes = new Notes(apis, filters, signal);
    one("#waiting").onclick = () => {
      scrollTo(0, 0);
      this.release();
    };
    const releaseIfIdle = () => isReading() || this.release();
    addEventListener("scroll", releaseIfIdle, { signal });
    one("#calls .list").addEventListener("pointerleave", releaseIfIdle, { signal });
  }

  /** Searches older calls, until it has a page of matches or the user stops it. */
  async loadMore() {
    const wanted = shownItems().length + PAGE;
    const isId = this.filters.id.replaceAll("-", "").length === 32;
    const reached = () => (this.pages.reached ? `Searched back to ${moment(this.pages.reached)}` : "");
    const stop = new AbortController();
    const progress = make("span", {}, "Searching…");
    showEnd(link("Stop", () => stop.abort()), progress);
    try {
      do {
        const reason = await this.loadPage(AbortSignal.any([this.signal, stop.signal]));
        progress.textContent = `${reached() || "Searching"}…${reason ? ` (${reason})` : ""}`;
      } while (!this.pages.isDone && shownItems().length < wanted && !(isId && this.calls.size > 0));
    } catch (error) {
      if (this.signal.aborted) return;
      if (stop.signal.aborted) return showEnd(link("Continue", () => this.loadMore()), `Stopped, so older calls may match too. ${reached()}${reached() && "."}`);
      const retry = error instanceof ApiError && error.status === 410 ? () => location.reload() : () => this.loadMore();
      return showEnd(make("span", { className: "failure" }, message(error)), link("Try again", retry));
    }
    if (this.pages.isDone) this.showTotal();
    else showEnd(`${reached()}.`, link("Show older calls", () => this.loadMore()));
    // A download is the likeliest way in which someone got a customer's calls.
    if (isLooks(this.api.name) && this.notes.unsearched > 0) one("#unsearched").setAttribute("open", "");
  }

  /**
   * Returns the reason that the search is slow, if there is one.
   * @param {AbortSignal} signal
   */
  async loadPage(signal) {
    const { notes, pages } = this;
    const counted = pages.unsearched;
    const page = await pages.next({ ...this.query, limit: String(PAGE) }, signal);
    this.signal.throwIfAborted();
    if (page.live !== undefined && !this.api.removed && (timeOf(this.filters.until) ?? Infinity) > Date.now()) this.follow(page.live);
    notes.unsearched += pages.unsearched - counted;
    notes.isPartial = !pages.isDone;
    notes.erased = pages.count("erased");
    notes.damaged = pages.count("damaged");
    notes.expiredBefore = page.expired_before ?? "";
    notes.clauses = page.notes ?? [];
    for (const node of page.missing_nodes ?? []) notes.missing.set(node.number, node);
    this.add(page.calls);
    notes.show();
    return page.scan_reason;
  }

  /**
   * Follows new calls. The node ends each stream after five minutes.
   * @param {string} cursor
   */
  async follow(cursor) {
    const onVisibility = (/** @type {() => void} */ listener, /** @type {AbortSignal} */ signal) => document.addEventListener("visibilitychange", listener, { once: true, signal });
    while (!this.signal.aborted) {
      // The journal must not say that somebody watched a hidden tab, and a browser has only six connections for all tabs.
      if (document.hidden) await new Promise(resolve => onVisibility(() => resolve(undefined), this.signal));
      const stream = new AbortController();
      onVisibility(() => stream.abort(), stream.signal);
      try {
        const response = await request(`${this.api.base}/calls`, { ...this.query, live: "true", cursor }, { signal: AbortSignal.any([this.signal, stream.signal]) });
        showLive("Live");
        for await (const batch of lines(response)) {
          this.signal.throwIfAborted();
          cursor = batch.findLast(line => line.cursor)?.cursor ?? cursor;
          this.receive(batch);
        }
      } catch (error) {
        if (this.signal.aborted) return;
        if (stream.signal.aborted) continue;
        if (error instanceof ApiError && error.status < 500 && error.status !== 429) return showLive(`Not live. ${message(error)}`);
        showLive("Reconnecting…");
      } finally {
        stream.abort();
      }
      await new Promise(resolve => setTimeout(resolve, RECONNECT_AFTER));
    }
  }

  /** @param {{ call?: Call, omitted?: number, unsearched_count?: number, missing_nodes?: MissingNode[] }[]} batch */
  receive(batch) {
    const { notes } = this;
    const calls = batch.flatMap(line => line.call ?? []);
    for (const call of calls.filter(call => !this.calls.has(call.name))) {
      if (this.calls.size + this.waiting.size < ROWS_MAX || this.waiting.has(call.name)) this.waiting.set(call.name, call);
      else notes.omitted++;
    }
    for (const line of batch) {
      notes.omitted += line.omitted ?? 0;
      notes.unsearched += line.unsearched_count ?? 0;
    }
    const missing = batch.findLast(line => line.missing_nodes)?.missing_nodes;
    // The calls of a node that has recovered arrive live.
    for (const node of missing ? notes.missing.values() : []) if (["silent", "trouble"].includes(node.reason)) notes.missing.delete(node.number);
    for (const node of missing ?? []) notes.missing.set(node.number, node);
    this.add(calls.filter(call => this.calls.has(call.name)));
    if (isReading()) this.showWaiting();
    else this.release();
    if (calls.length > 0) this.onCall();
  }

  /** Shows the new calls and notes, which move the rows. */
  release() {
    this.notes.show();
    if (this.waiting.size === 0) return;
    this.add([...this.waiting.values()], "new");
    this.waiting.clear();
    this.showWaiting();
    if (this.pages.isDone) this.showTotal();
  }

  /**
   * Inserts or updates rows, and leaves the others alone, so that the focus stays.
   * @param {Call[]} calls
   */
  add(calls, className = "") {
    if (calls.length === 0) return;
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
    this.notes.show();
    if (isLooks(this.api.name)) foldPages(items().map(item => ({ item, call: /** @type {Call} */ (this.calls.get(item.dataset.name ?? "")) })));
    let previous = "";
    for (const item of shownItems()) {
      const { time = "" } = item.dataset;
      if (time.slice(0, 10) === previous) delete item.dataset.day;
      else item.dataset.day = day(time);
      previous = time.slice(0, 10);
    }
    suggestUsers(calls.map(call => call.user ?? call.caller));
    markCurrent();
  }

  showWaiting() {
    Object.assign(one("#waiting"), { hidden: this.waiting.size === 0, textContent: `↑ ${count(this.waiting.size, "new call")}` });
  }

  hintForId() {
    if (this.notes.erased > 0) return "A call with this ID was erased, or has expired.";
    // Customers get no count of erased calls.
    const causes = this.api.own ? "be outside the other filters, or may have been erased" : "be in another tab, or outside the other filters";
    return `The call may ${causes}. A new call can take some seconds to appear.`;
  }

  showTotal() {
    const { filters, notes } = this;
    if (this.calls.size > 0 && isLooks(this.api.name)) return showEnd(`${count(this.calls.size, "request")}. ${filters.text ? "Lists without these words may have shown the same calls." : "There are no older ones."}`);
    if (this.calls.size > 0) return showEnd(`${count(this.calls.size, "call")}. There are no older ones${hasFilters(filters) ? " that match" : ""}${notes.hasGaps ? ", among those that could be searched" : ""}.`);
    if (hasFilters(filters) || currentTrace() || notes.missing.size > 0) {
      const hint = isLooks(this.api.name) ? filters.text && "Lists without these words may have shown the same calls." : filters.id && this.hintForId();
      return showEnd(make("b", {}, notes.hasGaps ? "No match in the calls that could be searched" : "No call matches"), ...(hint ? [hint] : []));
    }
    if (this.api.removed) return showEnd(make("b", {}, "No calls"));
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
}

/** Removes the rows and the notes, and shows why there are none. */
export function clearList(fault = "") {
  for (const selector of ["#calls ol", "#notes", "#unsearched ul"]) one(selector).replaceChildren();
  one("#waiting").hidden = one("#unsearched").hidden = true;
  showLive("");
  showEnd(make("b", { className: "failure" }, fault));
}

/** Marks the row of the call that is open. */
export function markCurrent() {
  const { call } = currentView();
  for (const item of items()) item.ariaCurrent = item.dataset.name === call ? "true" : null;
}

function items() {
  return /** @type {HTMLElement[]} */ ([...one("#calls ol").children]);
}

function shownItems() {
  return items().filter(item => !item.hidden);
}

/** Returns whether new rows would move those that the user is looking at, or is about to click. */
function isReading() {
  return one("#calls .list").getBoundingClientRect().top < 0 || (isPointedAt && items().length > 0);
}

/** @param {(Node | string)[]} content */
function showEnd(...content) {
  one("#end").replaceChildren(...content.map(it => (typeof it === "string" ? make("span", {}, it) : it)));
}

/** @param {string} text */
function showLive(text) {
  Object.assign(one("#live"), { textContent: text, className: text === "Live" ? "good" : "open" });
}

const PAGE = 50;
/** Live updates add no rows beyond this. */
const ROWS_MAX = 1000;
const RECONNECT_AFTER = 2000;
