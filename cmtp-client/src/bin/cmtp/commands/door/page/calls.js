// The list of calls through this door, with its filters.

import { DoorError, load } from "./door.js";
import { make, moment, one, pill, place } from "./elements.js";

/** @import { Exchange, Invalid } from "./door.js" */
/** @import { Tone } from "./elements.js" */

/** @typedef {{ id: string, time: number, method: string, target: string, status: number, kept: boolean }} Listed */

/**
 * @typedef {object} Call
 * @property {Listed} listed The door's own, unverified summary.
 * @property {Exchange | Invalid | null} result Null if the door does not hold the exchange.
 * @property {boolean} isProved Whether `result` has the log's proof.
 * @property {string} method
 * @property {number} status
 * @property {number} duration
 * @property {string} text What a search looks at besides the ID, in lower case.
 * @property {HTMLElement} row
 */

/** The oldest comes first. @type {Map<string, Call>} */
export const calls = new Map();
let hasDropped = false;
/** The number of stored proofs that the door did not load when it started. */
let unlisted = 0;

/** @param {string} id */
const filter = id => /** @type {HTMLInputElement | HTMLSelectElement} */ (one(`#${id}`));
const FILTERS = ["search", "method", "status", "order"];
one("#filters").addEventListener("input", () => {
  for (const id of FILTERS) sessionStorage.setItem(`filter-${id}`, filter(id).value);
  arrange();
});
for (const id of FILTERS) {
  const stored = sessionStorage.getItem(`filter-${id}`);
  if (stored && id === "method") offerMethod(stored);
  if (stored) filter(id).value = stored;
}

/**
 * Updates the list.
 * @param {Listed[]} latest The door's calls, newest first.
 * @param {number} others The number of further proofs.
 */
export async function update(latest, others) {
  const hasChanged = others !== unlisted;
  unlisted = others;
  const ids = new Set(latest.map(it => it.id)), dropped = [...calls.keys()].filter(id => !ids.has(id));
  const added = latest.filter(it => !calls.has(it.id)).reverse();
  for (let start = 0; start < added.length; start += VERIFIED_AT_ONCE) {
    const batch = added.slice(start, start + VERIFIED_AT_ONCE);
    const results = await Promise.all(batch.map(verified));
    batch.forEach((listed, index) => add(listed, results[index]));
    arrange();
  }
  for (const id of dropped) {
    calls.get(id)?.row.remove();
    calls.delete(id);
    hasDropped = true;
  }
  if (hasChanged || dropped.length > 0) arrange();
}

/**
 * @param {Listed} listed
 * @returns {Promise<Call["result"]>}
 */
async function verified({ id, kept }) {
  const result = !kept ? null : await load(`calls/${id}`).catch(error => {
    // The door has dropped it since it was listed.
    if (error instanceof DoorError && error.status === 410) return null;
    throw error;
  });
  // Another authentic exchange is as wrong as a changed one.
  return !result || result.verdict === "invalid" || result.id === id ? result : { verdict: "invalid", fault: "This is not the exchange that was listed." };
}

/**
 * @param {Listed} listed
 * @param {Call["result"]} result
 */
function add(listed, result) {
  if (calls.has(listed.id)) return;
  const exchange = result?.verdict === "invalid" ? null : result;
  const method = exchange?.method ?? listed.method, path = exchange?.path ?? listed.target;
  const status = exchange?.status ?? listed.status, statusText = exchange?.status_text ?? String(status);
  const time = moment((exchange?.time ?? listed.time) / 1000), mark = MARKS[result?.verdict ?? "unverified"];
  const row = make("li", {}, make("a", { href: place("calls", listed.id) },
    make("time", { title: time }, time.slice("0000-00-00 ".length, -" UTC".length)),
    make("code", { className: "method" }, method),
    make("code", { className: "path", title: path }, path),
    make("span", { className: "result" }, pill(exchange ? TONES[Math.floor(status / 100)] ?? "plain" : "plain", statusText)),
    make("span", { className: "took" }, make("i", {}), exchange?.duration_text ?? ""),
    make("span", { className: `proof ${mark.tone}`, title: mark.text }, mark.sign, make("span", {}, ` ${mark.text}`))));
  const text = [method, path, listed.target, statusText, exchange?.text ?? ""].join("\n").toLowerCase();
  calls.set(listed.id, { listed, result, isProved: false, method, status, duration: exchange?.duration ?? 0, text, row });
  offerMethod(method);
}

/** @param {string} method */
function offerMethod(method) {
  if (![...filter("method").querySelectorAll("option")].some(it => it.value === method)) {
    filter("method").append(make("option", { value: method }, method));
  }
}

/**
 * @param {Call} call
 * @param {string} word In lower case.
 */
function hasWord(call, word) {
  return call.text.includes(word) || (word.length >= ID_SEARCH_MIN && call.listed.id.includes(word));
}

/** Applies the filters and the order, and scales the bars. */
function arrange() {
  const words = filter("search").value.toLowerCase().split(/\s+/), method = filter("method").value, status = filter("status").value;
  /** @param {Call} call */
  const matches = call => words.every(word => hasWord(call, word)) && ["", call.method].includes(method)
    && (status === "unverified" ? call.result?.verdict !== "authentic" : String(call.status).startsWith(status));
  const shown = new Set([...calls.values()].reverse().filter(matches)), ordered = [...shown];
  if (filter("order").value === "slowest") ordered.sort((a, b) => b.duration - a.duration);
  for (const call of calls.values()) if (!shown.has(call)) call.row.remove();
  const list = one("#calls ol"), longest = Math.max(1, ...ordered.map(it => it.duration));
  ordered.forEach(({ row, duration }, index) => {
    // A row that is moved loses the focus.
    if (list.children[index] !== row) list.insertBefore(row, list.children[index] ?? null);
    row.style.setProperty("--share", String(duration / longest));
  });
  const total = `${calls.size} ${calls.size === 1 ? "call" : "calls"}`;
  one("#count").textContent = calls.size === 0 ? "Calls through this door appear here as they complete."
    : `${shown.size < calls.size ? `${shown.size} of ` : ""}${total}.${hasDropped ? " Older calls were dropped." : ""}`;
  if (unlisted > 0) one("#count").append(` The door has ${unlisted} more, which cmtp proofs lists and searches.`);
}

/** @type {Record<string, { sign: string, text: string, tone: Tone }>} */
const MARKS = {
  authentic: { sign: "✓", text: "authentic", tone: "plain" },
  consistent: { sign: "?", text: "not proved", tone: "open" },
  invalid: { sign: "✗", text: "not authentic", tone: "bad" },
  unverified: { sign: "–", text: "not verified", tone: "open" },
};
/** By the first digit of a status. @type {Record<number, Tone | undefined>} */
const TONES = { 1: "good", 2: "good", 4: "open", 5: "bad" };
/** A browser opens six connections to a host, and the other views need some. */
const VERIFIED_AT_ONCE = 4;
/** A shorter word, such as a status, would match random IDs by chance. */
const ID_SEARCH_MIN = 6;
