// Logs in, polls the door, and shows the view that the address names.

import { showCall } from "./call.js";
import { calls, update } from "./calls.js";
import { channels } from "./channels.js";
import { cluster } from "./cluster.js";
import { ask, callables, enter, node } from "./door.js";
import { message, one, part, quiet } from "./elements.js";
import { names } from "./names.js";
import { about, alarm, checkLog, showUnreachable } from "./node.js";
import { state } from "./state.js";
import { answer, targets } from "./targets.js";

/**
 * A view gets the rest of its address, and a signal that it was left.
 * @typedef {(parts: string[], signal: AbortSignal) => Promise<(Node | string)[]>} View
 */

/** @type {Map<string, View>} */
const views = new Map(Object.entries({ targets, answers: answer, state, channels, names, node: about, cluster }));
let left = new AbortController();
/** The first list of calls. @type {Promise<void> | undefined} */
let listed;
let wasReachable = true;

// A link that is pasted into this tab changes only the fragment.
addEventListener("hashchange", () => linkCode() && location.reload());
start().catch(error => Object.assign(one("#notice"), { textContent: message(error), hidden: false }));

async function start() {
  const code = linkCode();
  if (code) history.replaceState(null, "", "#/calls");
  await enter(code);
  addEventListener("hashchange", () => linkCode() || show());
  addEventListener("keydown", move);
  listed = poll();
  show();
  health();
  // Without the list, all tabs stay.
  hideUnusableTabs().catch(() => {});
  setInterval(() => document.hidden || health(), CHECK_LOG_EVERY);
  await listed;
  await Promise.all([repeat(poll, POLL_EVERY), repeat(checkConnection, CHECK_CONNECTION_EVERY)]);
}

/**
 * Runs a task until it fails.
 * @param {() => Promise<void>} task
 * @param {number} pause Milliseconds before each run.
 */
async function repeat(task, pause) {
  for (;;) {
    await new Promise(resolve => setTimeout(resolve, pause));
    await task();
  }
}

async function hideUnusableTabs() {
  const all = await callables();
  const has = (/** @type {RegExp} */ family) => all.some(it => family.test(it.target));
  const usable = {
    state: all.some(it => it.about === "key-value store"),
    channels: has(/^0xEW?:/),
    names: has(/^0xRW?:/),
    cluster: has(/^0xC:/) || node.address.includes(","),
  };
  for (const [name, isUsable] of Object.entries(usable)) one(`nav a[href="#/${name}"]`).hidden = !isUsable;
}

async function checkConnection() {
  // An alarm stays in place of any other status.
  if (document.hidden || !one("#alarm").hidden) return;
  const isReachable = await (await ask("reachable")).json();
  if (!isReachable) showUnreachable();
  else if (!wasReachable) health();
  wasReachable = isReachable;
}

function linkCode() {
  return /^#([0-9a-f]+)$/.exec(location.hash)?.[1] ?? null;
}

async function poll() {
  const latest = await (await ask("calls")).json();
  alarm(latest.alarm);
  await update(latest.calls, latest.unlisted);
}

// The view of the node shows the error.
function health() {
  checkLog().catch(() => Object.assign(one("#health"), { textContent: "? Log not shown", className: "status plain" }));
}

async function show() {
  left.abort();
  left = new AbortController();
  const { signal } = left;
  const [name, ...parts] = location.hash.slice(2).split("/");
  const view = views.get(name), id = view ? "" : parts[0];
  const tab = view ? name.replace("answers", "targets") : "calls";
  for (const link of document.querySelectorAll("nav a")) link.ariaCurrent = link.getAttribute("href") === `#/${tab}` ? "page" : null;
  one("#view").hidden = !view;
  one("#calls").hidden = Boolean(view);
  one("#call").hidden = !id;
  one("main").classList.toggle("split", Boolean(id));
  if (!view) return select(id, signal);
  one("#view").replaceChildren(quiet("Loading …"));
  const content = await part((async () => view(parts.map(decodeURIComponent), signal))(), it => it);
  if (signal.aborted) return;
  one("#view").replaceChildren(...content);
  if (parts.length > 0) one("#view").focus({ preventScroll: true });
  scrollTo(0, 0);
}

/**
 * Opens a call, or returns to the list if there is no id.
 * @param {string | undefined} id
 * @param {AbortSignal} signal
 */
async function select(id, signal) {
  await listed;
  if (signal.aborted) return;
  for (const [key, { row }] of calls) {
    if (!id && row.ariaCurrent) row.querySelector("a")?.focus();
    row.ariaCurrent = key === id ? "true" : null;
  }
  if (id) showCall(calls.get(id));
}

/** @param {KeyboardEvent} event */
function move(event) {
  const focused = document.activeElement;
  if (!focused || focused.matches("input, select") || one("#calls").hidden) return;
  if (event.key === "Escape") location.hash = "#/calls";
  if (!["ArrowDown", "ArrowUp"].includes(event.key) || !focused.closest("#calls")) return;
  const links = [...one("#calls ol").querySelectorAll("a")];
  links[links.findIndex(it => it === focused) + (event.key === "ArrowDown" ? 1 : -1)]?.focus();
  event.preventDefault();
}

/** Each check adds an entry to the node's log. */
const CHECK_LOG_EVERY = 5 * 60 * 1000;
/** This costs the node nothing while the door is connected. */
const CHECK_CONNECTION_EVERY = 2000;
/** A poll reaches only the door. */
const POLL_EVERY = 250;
