// Builds elements. Strings become text. Only `markup` parses HTML, and only that of `cmtp-view`.

import { node } from "./door.js";

/** @typedef {Node | string} Child */
/** @typedef {"good" | "open" | "bad" | "plain"} Tone */

/** @param {string} selector An element of page.html. */
export const one = selector => /** @type {HTMLElement} */ (document.querySelector(selector));

/**
 * @template {keyof HTMLElementTagNameMap} Name
 * @param {Name} name
 * @param {Partial<HTMLElementTagNameMap[Name]>} properties
 * @param {Child[]} children
 */
export function make(name, properties, ...children) {
  const element = document.createElement(name);
  Object.assign(element, properties).append(...children);
  return element;
}

/** @param {Child[]} children */
export const quiet = (...children) => make("p", { className: "quiet" }, ...children);
/** @param {string} text */
export const code = text => make("code", {}, text);
/** @type {(tone: Tone, text: string) => HTMLElement} */
export const pill = (tone, text) => make("span", { className: `status ${tone}` }, text);
/** @type {(title: string, text: string) => HTMLElement} */
export const heading = (title, text) => make("div", {}, make("h1", {}, title), quiet(text));
/** @type {(title: string, ...children: Child[]) => HTMLElement} */
export const card = (title, ...children) => make("section", { className: "card" }, make("h2", {}, title), ...children);
/** @type {(label: string, onclick: () => void) => HTMLButtonElement} */
export const button = (label, onclick) => make("button", { className: "button", type: "button", onclick }, label);
/** Returns the address of a view. @param {string[]} parts */
export const place = (...parts) => `#/${parts.map(encodeURIComponent).join("/")}`;
/** @param {unknown} error */
export const message = error => (error instanceof Error ? error.message : String(error));

/** @type {(tone: Tone, title: string, text: Child, ...actions: Child[]) => HTMLElement} */
export const banner = (tone, title, text, ...actions) =>
  make("aside", { className: `banner ${tone}` }, make("div", {}, make("b", {}, title), make("p", {}, text)), ...actions);

/** Formats a time as `cmtp-view` does. @param {string | number} time RFC 3339, or milliseconds since 1970. */
export function moment(time) {
  return new Date(time).toJSON()?.replace("T", " ").replace("Z", " UTC") ?? String(time);
}

/** Parses HTML from `cmtp-view`, and adds a copy button to each id. @param {string} html */
export function markup(html) {
  const { content } = make("template", { innerHTML: html });
  for (const element of content.querySelectorAll(".id")) element.replaceWith(id(element.textContent ?? ""));
  return content;
}

/** Shows the ends of a DID, a UUID or a hash, with a button that copies all of it. @param {string} text */
export function id(text) {
  const start = ID_END + (text.startsWith("did:key:") ? "did:key:".length : 0), end = Math.max(start, text.length - ID_END);
  const middle = end > start ? [make("span", {}, text.slice(start, end))] : [];
  const short = make("code", { className: "id", title: text, tabIndex: -1 }, text.slice(0, start), ...middle, text.slice(end));
  const copy = make("button", { className: "copy", type: "button", title: "Copy", ariaLabel: `Copy ${text}` });
  copy.onclick = () => navigator.clipboard.writeText(text).then(() => {
    copy.classList.add("done");
    setTimeout(() => copy.classList.remove("done"), COPIED_FOR);
  }, () => getSelection()?.selectAllChildren(short));
  return make("span", { className: "copyable" }, short, copy, ...(text === node.you ? [" ", pill("plain", "you")] : []));
}

/** @param {Record<string, Child>} rows */
export function facts(rows) {
  return make("dl", { className: "facts" }, ...Object.entries(rows).map(([name, value]) => make("div", {}, make("dt", {}, name), make("dd", {}, value))));
}

/**
 * Creates a table that shows its rows a page at a time.
 * @param {string[]} heads
 * @param {Child[][]} rows
 * @param {number} most The most rows that the node lists.
 */
export function table(heads, rows, most = Infinity) {
  const body = make("tbody", {}), more = button("", next);
  function next() {
    body.append(...rows.slice(body.children.length, body.children.length + PAGE).map(cells => tableRow(heads, cells)));
    const left = rows.length - body.children.length;
    more.hidden = left === 0;
    more.textContent = `Show ${Math.min(left, PAGE)} more of ${rows.length}`;
  }
  next();
  const head = make("thead", {}, make("tr", {}, ...heads.map(it => make("th", { scope: "col" }, it))));
  const end = rows.length < most ? [] : [quiet(`The node lists at most ${most.toLocaleString("en")}, so there may be more.`)];
  return make("div", { className: "table" }, make("table", {}, head, body), more, ...end);
}

/** @type {(heads: string[], cells: Child[]) => HTMLElement} */
function tableRow(heads, cells) {
  return make("tr", {}, ...cells.map((content, index) => {
    const cell = make("td", {}, content);
    // A narrow screen stacks the cells, and labels each.
    cell.dataset.head = heads[index];
    return cell;
  }));
}

/**
 * Creates a form with one field.
 * @param {{ label: string, placeholder: string, action: string, value?: string }} field
 * @param {(text: string) => string} destination Returns the address of the view that shows the result.
 */
export function question({ label, placeholder, action, value = "" }, destination) {
  const input = make("input", { ariaLabel: label, placeholder, value, required: true, spellcheck: false, autocapitalize: "none", autocomplete: "off" });
  const form = make("form", {}, input, make("button", { className: "button primary" }, action));
  form.onsubmit = event => {
    event.preventDefault();
    const before = location.hash;
    location.hash = destination(input.value.trim());
    if (location.hash === before) refresh();
  };
  return form;
}

/** Loads the current view again. */
export function refresh() {
  dispatchEvent(new HashChangeEvent("hashchange"));
}

/**
 * Renders a result, or the error in its place.
 * @template T
 * @param {Promise<T>} result
 * @param {(value: T) => Child[]} render
 */
export async function part(result, render) {
  try {
    return render(await result);
  } catch (error) {
    return [make("p", { className: "note open" }, message(error))];
  }
}

/** Rows that a table shows at once. */
const PAGE = 100;
/** Characters that are shown at each end of an id. */
const ID_END = 8;
const COPIED_FOR = 1500;
