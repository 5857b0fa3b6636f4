// The period in the filters: a choice from a list, or two dates with optional times. All times are in UTC.

import { day, field, make, moment, one, setField } from "./elements.js";

/** @typedef {{ since: string, until: string }} Period */

/**
 * Reads the period's fields.
 * @returns {Period}
 * @throws If a date or a time is incomplete, or the period is empty.
 */
export function readPeriod() {
  const choice = field("period").value;
  if (choice !== CUSTOM) return { since: choice.split("/")[0], until: choice.split("/")[1] ?? "" };
  const since = readTime("since", "From");
  const until = readTime("until", "Before");
  if (since && until && Number(timeOf(since)) >= Number(timeOf(until))) throw Error("Before must be later than From. For one whole day, enter the next day in Before");
  return { since, until };
}

/** Sets the period's fields. @param {Period} period */
export function fillPeriod(period) {
  const options = choices();
  one("#filters [name=period]").replaceChildren(...[...options].map(([value, label]) => make("option", { value }, label)));
  const times = [period.since, period.until].map(text => ABSOLUTE.exec(text));
  const fit = ["since", "until"].map((name, at) => {
    const [, month, date = "-01", time = ""] = times[at] ?? [];
    setField(name, month ? month + date : "");
    setField(`${name}-time`, time);
    // A field drops a date such as 30 February.
    return times[at] && (!month || field(name).value);
  });
  setField("period", !options.has(choiceOf(period)) && fit.every(Boolean) ? CUSTOM : choiceOf(period));
  showDates();
}

/** Shows the dates if the period is a custom one. */
export function showDates() {
  for (const dates of document.querySelectorAll("#filters .custom")) /** @type {HTMLElement} */ (dates).hidden = field("period").value !== CUSTOM;
}

/** Returns a phrase such as `in the last 7 days`. @param {Period} period */
export function describePeriod({ since, until }) {
  if (!until && RECENT.has(since)) return `in the ${RECENT.get(since)?.toLowerCase()}`;
  const shown = (/** @type {string} */ text) => {
    const time = ABSOLUTE.test(text) ? timeOf(text) : undefined;
    return time === undefined ? text : text.includes("T") ? moment(time) : `${day(time)} (UTC)`;
  };
  return [since && `from ${shown(since)}`, until && `before ${shown(until)}`].filter(Boolean).join(" and ") || "at any time";
}

/** Returns the period as a part of a file's name. @param {Period} period */
export function nameOfPeriod({ since, until }) {
  if (!until && RECENT.has(since)) return `last-${since}-to-${new Date().toISOString().slice(0, 10)}`;
  return [since && `from-${since}`, until && `before-${until}`].filter(Boolean).join("-").replaceAll(":", "") || "all-time";
}

/** Reads a time such as `24h` or `2026-03-01T10:00`. @param {string} text */
export function timeOf(text) {
  const [, amount, unit] = /^(\d+)([hd])$/.exec(text) ?? [];
  const time = amount ? Date.now() - Number(amount) * (unit === "h" ? HOUR : DAY) : Date.parse(/T[\d:.]+$/.test(text) ? `${text}Z` : text);
  return Number.isNaN(time) ? undefined : time;
}

/**
 * @param {string} name
 * @param {string} label
 */
function readTime(name, label) {
  const date = field(name);
  const time = field(`${name}-time`);
  // A field that is only partly filled has an empty value.
  if (!date.validity.valid || (time.value && !date.value)) throw Error(`The date in ${label} is incomplete or invalid. Enter the day, the month and all four digits of the year`);
  if (time.validity.badInput) throw Error(`The time in ${label} is incomplete. Complete it, or leave it empty`);
  return time.value ? `${date.value}T${time.value}` : date.value;
}

/** Returns the options of the list, by their values. */
function choices() {
  const now = new Date();
  const month = (/** @type {number} */ later) => new Date(Date.UTC(now.getUTCFullYear(), now.getUTCMonth() + later)).toISOString().slice(0, 7);
  return new Map([["", "All time"], ...RECENT, [`${month(0)}/${month(1)}`, "This month"], [`${month(-1)}/${month(0)}`, "Last month"], [CUSTOM, "Custom"]]);
}

/** @param {Period} period */
function choiceOf({ since, until }) {
  return until ? `${since}/${until}` : since;
}

export const RECENT = new Map([["1h", "Last hour"], ["24h", "Last 24 hours"], ["7d", "Last 7 days"], ["30d", "Last 30 days"]]);
export const HOUR = 3_600_000;
export const DAY = 24 * HOUR;
const CUSTOM = "custom";
/** Nothing, or a time that the fields can show. Any other becomes an option of the list, and the node reads it. */
const ABSOLUTE = /^(?:(\d{4}-(?:0[1-9]|1[0-2]))(?:(-\d\d)(?:T((?:[01]\d|2[0-3]):[0-5]\d))?)?)?$/;
