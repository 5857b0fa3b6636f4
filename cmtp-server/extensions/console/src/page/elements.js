// Elements and formats. Text from a call becomes only text nodes.

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Partial<HTMLElementTagNameMap[Tag]>} properties
 * @param {(Node | string)[]} children
 */
export function make(tag, properties = {}, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}

/** @param {string} selector */
export function one(selector) {
  return /** @type {HTMLElement} */ (document.querySelector(selector));
}

/** Returns a field of the filters. @param {string} name */
export function field(name) {
  return /** @type {HTMLInputElement} */ (one(`#filters [name="${name}"]`));
}

/**
 * Sets a field of the filters. A list gets an option for a value from a shared address.
 * @param {string} name
 * @param {string} value
 */
export function setField(name, value) {
  // Setting the same value would move the caret.
  if (field(name).value !== value || field(name).validity.badInput) field(name).value = value;
  if (field(name).matches("select") && field(name).value !== value) field(name).append(make("option", { value, selected: true }, value));
}

/**
 * @param {string} label
 * @param {() => void} onclick
 */
export function link(label, onclick) {
  return make("button", { type: "button", className: "link", onclick }, label);
}

/**
 * Runs the task of a button, which does nothing more until that has ended.
 * @param {HTMLElement} button
 * @param {() => Promise<void>} task
 */
export async function whileBusy(button, task) {
  if (button.ariaBusy) return;
  button.ariaBusy = "true";
  showNotice("");
  await task().catch(showError);
  button.ariaBusy = null;
}

/** @param {string} text Empty to hide the notice. */
export function showNotice(text) {
  Object.assign(one("#notice"), { textContent: text, hidden: !text });
}

/** @param {unknown} error */
export function showError(error) {
  if (!isAbort(error)) showNotice(message(error));
}

/** @param {unknown} error */
export function isAbort(error) {
  return error instanceof DOMException && error.name === "AbortError";
}

/** @param {unknown} error */
export function message(error) {
  const text = error instanceof Error ? error.message : String(error);
  return text.replace(/^[a-z](?![a-z-]*:)/, letter => letter.toUpperCase()).replace(/(?<![.…])$/, ".");
}

/** Turns a clause of the node into a sentence. @param {string} clause */
export function sentence(clause) {
  return `${clause[0].toUpperCase()}${clause.slice(1)}.`;
}

/**
 * @param {number} number
 * @param {string} noun
 */
export function count(number, noun) {
  return `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
}

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(Math.floor(Math.log10(Math.max(bytes, 1)) / 3), 4);
  return `${(bytes / 1000 ** power).toFixed(power > 0 ? 1 : 0)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

/** Formats a duration as a call's page does, or a long one in minutes. @param {number} milliseconds */
export function duration(milliseconds) {
  const micros = Math.round(milliseconds * 1000);
  if (micros < 1000) return `${micros} µs`;
  if (micros < 100_000) return `${(Math.floor(micros / 100) / 10).toFixed(1)} ms`;
  if (milliseconds < 1000) return `${Math.floor(milliseconds)} ms`;
  return milliseconds < 120_000 ? `${(Math.floor(milliseconds / 10) / 100).toFixed(2)} s` : `${Math.round(milliseconds / 60_000)} min`;
}

/** Formats a time as `5 Mar 2026`. @param {string | number} time */
export function day(time) {
  return DAY.format(new Date(time));
}

/** Formats a time as `14:03`. @param {string | number} time */
export function minute(time) {
  return new Date(time).toISOString().slice(11, 16);
}

/** @param {string | number} time */
export function moment(time) {
  return `${day(time)}, ${minute(time)} UTC`;
}

const DAY = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short", year: "numeric", timeZone: "UTC" });
