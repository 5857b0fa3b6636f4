// The rows of "Who looked". Each is a request, and does not say what the node returned.

import { count, make } from "./elements.js";

/** @import { Call } from "./api.js" */

/**
 * Describes a look.
 * @param {Call} call
 * @param {(text: string) => string} readable
 * @returns {{ verb: string, object: string, viewer: string }}
 */
export function describeLook({ path, user }, readable) {
  const [, api, own, view, query] = /^\/([^/?]*)(\/my)?\/([^?]*)\??(.*)$/.exec(path) ?? [];
  const name = readable(user ?? "");
  if (!api) return { verb: "GET", object: readable(path), viewer: name };
  const parameters = query.split("&");
  const form = parameters.includes("live=true") ? "live updates" : parameters.includes("format=csv") ? "a CSV file" : "";
  const noun = { "calls": form || "a list", "proofs/calls": form || "a search", "usage": "a chart", "proofs": "a ZIP file" }[view];
  const filters = parameters.filter(it => it && !OPTIONS.test(it)).map(readable);
  return {
    verb: `Asked for ${noun ?? "a call"}`,
    object: [api, ...(own ? ["only their own"] : []), ...filters, ...(noun ? [] : [view.replace("proofs/", "")])].join(" · "),
    // The keys of two APIs may have the same name. An API's key shows only its own calls, and a key of the console has none.
    viewer: own && name.startsWith("api_key/") ? `${name} of ${api}` : name,
  };
}

/**
 * Hides the looks at the further pages of a list, and counts them in the row of an earlier page. A look with a cursor
 * stays if no such row precedes it, because a viewer can begin with any cursor.
 * @param {{ item: HTMLElement, call: Call }[]} rows The newest first.
 */
export function foldPages(rows) {
  /** @type {Map<string, { item: HTMLElement, time: number, pages: number }>} */
  const firsts = new Map();
  for (const { item, call } of rows.toReversed()) {
    const path = call.path.replace(/\bcursor=[^&]*&?/, "").replace(/[?&]$/, "");
    const key = `${call.user} ${call.status} ${path}`;
    const time = Date.parse(call.time);
    const first = firsts.get(key);
    item.querySelector(".pages")?.remove();
    item.hidden = first !== undefined && path !== call.path && time - first.time < PAUSE_MAX;
    if (!first || !item.hidden) {
      firsts.set(key, { item, time, pages: 0 });
      continue;
    }
    Object.assign(first, { time, pages: first.pages + 1 });
    first.item.querySelector(".pages")?.remove();
    first.item.querySelector(".line b")?.after(make("small", { className: "pages" }, ` (and ${count(first.pages, "further request")})`));
  }
}

/** The parameters that select no calls. */
const OPTIONS = /^(cursor|limit|live|ignore-case|partial)=|^format=(csv|json|page)$|^unsearched=count$/;
/** Live updates are one look for each five minutes. */
const PAUSE_MAX = 6 * 60_000;
