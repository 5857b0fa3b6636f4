// The chart of calls and errors. A click on a bar selects its period.

import { request } from "./api.js";
import { count, day, link, make, message, minute, one, sentence, size } from "./elements.js";
import { UNRECORDED } from "./notes.js";
import { suggestUsers } from "./filters.js";
import { DAY, HOUR, RECENT, timeOf } from "./period.js";
import { address, senderOf } from "./view.js";

/** @import { Api } from "./api.js" */
/** @import { Filters } from "./view.js" */
/** @typedef {{ hour: string, user: string | null, calls: number, errors: number, request_bytes: number, response_bytes: number }} Usage */
/** @typedef {{ start: number, end: number, calls: number, errors: number }} Bar */

/**
 * Draws the filters' period, or else the last day.
 * @param {Api} api
 * @param {Filters} filters
 * @param {AbortSignal} signal
 * @param {boolean} [isPatient] Whether the user has asked for a chart that takes long.
 * @returns {Promise<number | undefined>} The number of calls, which is infinite if there are too many.
 */
export async function showChart(api, filters, signal, isPatient = false) {
  // A large fleet's day would use up the viewer's daily bytes.
  const limited = isPatient ? signal : AbortSignal.any([signal, AbortSignal.timeout(PATIENCE)]);
  const since = filters.since || (filters.until ? "" : "24h");
  try {
    const response = await request(`${api.base}/usage`, { ...senderOf(filters), since, until: filters.until }, { signal: limited });
    /** @type {{ usage: Usage[], complete: boolean, notes?: string[] }} */
    const { usage, complete, notes = [] } = await response.json();
    suggestUsers(usage.map(it => it.user));
    const bars = barsOf(usage, timeOf(since), timeOf(filters.until) ?? Date.now());
    const total = (/** @type {(it: Usage) => number} */ value) => usage.reduce((sum, it) => sum + value(it), 0);
    const [calls, errors] = [total(it => it.calls), total(it => it.errors)];
    const isPartial = [filters.text, filters.id, filters.status, filters.method, filters.path].some(Boolean);
    one("#chart").replaceChildren(
      make("div", { className: "totals" },
        make("dl", {},
          figure("Calls", calls.toLocaleString("en"), "calls"),
          figure("Errors", errors.toLocaleString("en"), "errors", errors > 0 ? `${(100 * errors / calls).toFixed(1)}%` : ""),
          figure("Stored bodies", size(total(it => it.request_bytes + it.response_bytes)), "bytes")),
        make("p", { className: "hint" }, `${(!filters.until && RECENT.get(since)) || "Selected period"}${isPartial ? `, all calls${filters.user ? " of this user" : ""}, not only the matches` : ""}${complete ? "" : ". Some nodes may lack calls."}`)),
      plot(bars),
      make("p", { className: "hint notes" }, [...notes, UNRECORDED].map(sentence).join(" ")),
    );
    return calls;
  } catch (error) {
    if (signal.aborted) return;
    if (limited.aborted) {
      const draw = link("Draw it anyway", () => {
        one("#chart").replaceChildren(make("p", { className: "hint" }, "Counting…"));
        showChart(api, filters, signal, true);
      });
      one("#chart").replaceChildren(make("p", { className: "hint" }, "The chart of this period takes long. ", draw));
      return Infinity;
    }
    one("#chart").replaceChildren(make("p", { className: "failure" }, `No chart. ${message(error)}`));
  }
}

/**
 * @param {Usage[]} usage The newest first.
 * @param {number | undefined} since
 * @param {number} until
 */
function barsOf(usage, since, until) {
  // The node's clock may differ from this one.
  const first = Math.min(since ?? until - DAY, Date.parse(usage.at(-1)?.hour ?? "") || until);
  const last = Math.max(until, Date.parse(usage[0]?.hour ?? "") + 1 || until);
  const width = last - first <= 4 * DAY ? HOUR : DAY * Math.ceil((last - first) / DAY / BARS_MAX);
  const start = first - (first % Math.min(width, DAY));
  /** @type {Bar[]} */
  const bars = Array.from({ length: Math.max(1, Math.ceil((last - start) / width)) }, (_, at) => (
    { start: start + at * width, end: start + (at + 1) * width, calls: 0, errors: 0 }));
  for (const { hour, calls, errors } of usage) {
    const bar = bars[Math.floor((Date.parse(hour) - start) / width)];
    bar.calls += calls;
    bar.errors += errors;
  }
  return bars;
}

/** @param {Bar[]} bars */
function plot(bars) {
  const max = Math.max(1, ...bars.map(bar => bar.calls));
  const height = (/** @type {number} */ calls) => (calls > 0 ? Math.max(3, 100 * calls / max) : 0);
  const slot = 100 / Math.max(bars.length, BARS_MIN);
  const image = svg("svg", { role: "group", "aria-label": "Calls and errors" });
  for (const [at, bar] of bars.entries()) {
    const place = { x: `${(at + 0.12) * slot}%`, width: `${0.76 * slot}%` };
    const column = (/** @type {string} */ kind, /** @type {number} */ share) => svg("rect", { ...place, class: kind, y: `${100 - share}%`, height: `${share}%` });
    if (bar.calls === 0) {
      image.append(column("none", 2));
      continue;
    }
    const label = `${labelOf(bar)}: ${count(bar.calls, "call")}, ${count(bar.errors, "error")}`;
    const href = address({ since: typed(bar.start), until: typed(bar.end) });
    image.append(svg("a", { href, "aria-label": label }, svg("title", {}, label),
      column("target", 100), column("calls", height(bar.calls)), column("errors", height(bar.errors))));
  }
  const ticks = bars.length < BARS_MIN ? [bars[0]] : [bars[0], bars[bars.length >> 1], bars[bars.length - 1]];
  return make("div", { className: "plot" }, image, make("div", { ariaHidden: "true" }, ...ticks.map(bar => make("span", {}, labelOf(bar)))));
}

/** @param {Bar} bar */
function labelOf({ start, end }) {
  return end - start === HOUR ? `${day(start).replace(/ \d{4}$/, "")}, ${minute(start)}` : day(start);
}

/**
 * @param {string} name
 * @param {string} value
 * @param {string} className
 */
function figure(name, value, className, share = "") {
  return make("div", { className }, make("dt", {}, name), make("dd", {}, value, share && " ", make("small", {}, share)));
}

/**
 * @param {string} tag
 * @param {Record<string, string>} attributes
 * @param {(Node | string)[]} children
 */
function svg(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

/** @param {number} time */
function typed(time) {
  return new Date(time).toISOString().slice(0, 16);
}

const BARS_MIN = 7;
const BARS_MAX = 92;
const PATIENCE = 20_000;
