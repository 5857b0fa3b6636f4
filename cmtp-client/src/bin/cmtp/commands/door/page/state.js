// The key-value store: the keys below a prefix, and the value and versions of one.

import { calls } from "./calls.js";
import { callables, read, readJson } from "./door.js";
import { button, card, code, heading, make, markup, moment, part, pill, place, question, quiet, table } from "./elements.js";
import { exchangeView } from "./exchange.js";

/** @import { Callable, Exchange } from "./door.js" */
/** @import { Child } from "./elements.js" */
/** @typedef {{ target: string, version: number, time: string, size: number | null, expires?: string }} Row */
/** @typedef {{ keys: Row[], next?: string }} Page */

/** @param {string[]} parts A prefix, one of its keys, and a version of that key, or "newest". */
export async function state([prefix = "", key = "", version = "newest"]) {
  const field = { label: "Prefix", placeholder: "Prefix, such as 0x001", action: "List", value: prefix };
  const form = question(field, text => place("state", text.replace(/^0xS:/, "").replace(/(:\*\*)?:?$/, "")));
  if (key) return [make("a", { className: "back", href: place("state", prefix) }, `‹ Keys below ${prefix}`), ...await keyView(prefix, key, version)];
  const title = heading("State", "The node's key-value store. This browser verifies every list and value.");
  if (!prefix) return [title, form, card("Prefixes", ...await part(callables(), suggestions))];
  /** @param {Row} row */
  const cells = ({ target, version, size, time, expires }) => {
    const name = target.slice("0xS:".length);
    return [make("a", { href: place("state", prefix, name) }, code(name)), String(version), bytes(size), moment(time), expires ? moment(expires) : ""];
  };
  return [title, form, card(`Keys below ${prefix}`, await paged(prefix, "list", ["Key", "Version", "Size", "Written", "Expires"], cells))];
}

/**
 * A node does not list its prefixes, so they come from the scope and from the door's calls.
 * @param {Callable[]} targets
 */
function suggestions(targets) {
  const seen = [...targets.map(it => it.target), ...[...calls.values()].map(it => it.listed.target)];
  const prefixes = new Set(seen.flatMap(it => /^0xSW?:(0x[0-9a-f]+)(:|$)/.exec(it)?.[1] ?? []));
  const links = [...prefixes].sort().map(it => make("a", { className: "button", href: place("state", it) }, code(it)));
  return links.length > 0
    ? [make("div", { className: "choices" }, ...links), quiet("These are in your scope or in this door's calls. There may be others.")]
    : [quiet("A node does not list its prefixes. Enter the first element of a key.")];
}

/**
 * @param {string} prefix
 * @param {string} key
 * @param {string} version
 */
async function keyView(prefix, key, version) {
  /** @param {Row} row */
  const cells = row => [
    row.size === null ? String(row.version) : make("a", { href: place("state", prefix, key, String(row.version)) }, String(row.version)),
    bytes(row.size),
    moment(row.time),
  ];
  const [value, history] = await Promise.all([
    part(read(`0xS:${key}`, version === "newest" ? {} : { version }), valueView),
    paged(key, "history", ["Version", "Size", "Written"], cells),
  ]);
  return [make("h1", { className: "mono" }, key), card(version === "newest" ? "Value" : `Version ${version}`, ...value), card("Versions", history)];
}

/** @param {Exchange} exchange */
function valueView(exchange) {
  const response = markup(exchange.html).querySelectorAll(".response > :not(h2)");
  const show = button("Show the proof", () => {
    show.closest(".card")?.replaceWith(exchangeView(exchange));
  });
  return [...response, show];
}

/**
 * Shows a list or a history, and fetches further pages on request.
 * @param {string} key
 * @param {"list" | "history"} verb
 * @param {string[]} heads
 * @param {(row: Row) => Child[]} cells
 */
async function paged(key, verb, heads, cells) {
  const holder = make("div", { className: "table" });
  /** @param {string} [after] */
  async function turn(after) {
    holder.replaceChildren(...await part(readJson(`0xS:${key}`, { verb, after, limit: PAGE }), (/** @type {Page} */ { keys, next }) => [
      keys.length > 0 ? table(heads, keys.map(cells)) : quiet(next ? "No key on this page." : "No keys."),
      ...(after ? [button("First page", () => turn())] : []),
      ...(next ? [button("Next page", () => turn(next))] : []),
    ]));
    if (after) holder.scrollIntoView();
  }
  await turn();
  return holder;
}

/** @param {number | null} size Null for a removal. */
function bytes(size) {
  return size === null ? pill("plain", "removed") : `${size.toLocaleString("en")} ${size === 1 ? "byte" : "bytes"}`;
}

/** Rows in a page. */
const PAGE = "100";
