// Lets the browser in, follows what happens at the door, and shows the view that the address names.

import * as calls from "./calls.js";
import { channels } from "./channels.js";
import { ask, enter } from "./door.js";
import { one, part, quiet } from "./elements.js";
import { answer, names, targets } from "./names.js";
import { about, alarm, look } from "./node.js";

// What stands behind the second slash, and a signal that the view was left.
const views = { targets, names, answers: answer, channels, node: about };
let left = new AbortController();

start().catch(error => notice(error.message));

async function start() {
  const code = location.hash.slice(1);
  // The code is worth nothing after its first use.
  history.replaceState(null, "", "#/calls");
  await enter(code);
  addEventListener("hashchange", show);
  addEventListener("keydown", move);
  show();
  health();
  setInterval(() => document.hidden || health(), LOOK_EVERY);
  for (;;) {
    const { alarm: fault, calls: listed } = await (await ask("calls")).json();
    alarm(fault);
    await calls.take(listed);
    await new Promise(resolve => setTimeout(resolve, LIST_EVERY));
  }
}

// The view of the node says why there is none.
function health() {
  look().catch(() => { one("#health").textContent = "? Log not shown"; });
}

async function show() {
  left.abort();
  left = new AbortController();
  const { signal } = left;
  const [name, rest = ""] = location.hash.slice(2).split("/", 2);
  const before = one("#calls ol [aria-current]");
  for (const link of document.querySelectorAll("nav a, #calls a")) {
    link.ariaCurrent = [location.hash, `#/${name}`].includes(link.hash) ? "page" : null;
  }
  const view = views[name];
  one("#view").hidden = !view;
  one("#calls").hidden = one("#call").hidden = Boolean(view);
  const isReading = !view && calls.open(rest);
  one("main").classList.toggle("reading", isReading);
  if (!view) {
    if (!isReading) before?.focus();
    return;
  }
  one("#view").replaceChildren(quiet("Loading …"));
  const shown = await part((async () => view(decodeURIComponent(rest), signal))(), it => it);
  if (signal.aborted) return;
  one("#view").replaceChildren(...shown);
  if (rest) one("#view").focus();
}

function move(event) {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (event.key === "Escape" && !document.activeElement.matches("input")) location.hash = "#/calls";
  if (!step || !document.activeElement.closest("#calls")) return;
  const links = [...document.querySelectorAll("#calls ol a")];
  links[links.indexOf(document.activeElement) + step]?.focus();
  event.preventDefault();
}

function notice(text) {
  one("#notice").textContent = text;
  one("#notice").hidden = false;
}

// Each look is an entry in the node's log.
const LOOK_EVERY = 5 * 60 * 1000;
// Only the door is asked for its calls; one shows well within a second.
const LIST_EVERY = 250;
