// The channels, and the events of one as they are published.

import { ask, callables, DoorError } from "./door.js";
import { button, card, heading, id, make, markup, message, moment, part, place, question, quiet, table } from "./elements.js";
import { targetLink } from "./targets.js";

/** @typedef {{ sequence: number, time: string, from: string | null, html?: string, text?: string }} ChannelEvent */

/**
 * @typedef {object} Follower
 * @property {(text: string, isError?: boolean) => void} say
 * @property {(event: ChannelEvent) => void} show
 * @property {AbortSignal} signal
 */

/**
 * @param {string[]} parts
 * @param {AbortSignal} signal
 */
export async function channels([channel = ""], signal) {
  const field = { label: "Channel", placeholder: "Channel, such as alarms:kitchen", action: "Follow", value: channel };
  const form = question(field, name => place("channels", name.replace(/^0xE:/, "")));
  const start = [heading("Channels", "A channel opens with its last 20 events."), form];
  if (channel) return [...start, followed(channel, signal)];
  const listed = await part(callables(), targets => {
    const rows = targets.filter(it => it.target.startsWith("0xE:")).map(it => [targetLink(it.target, form), it.about]);
    return [rows.length > 0 ? table(["Channel", "Description"], rows) : quiet("None. Ask the node's operator for access.")];
  });
  return [...start, card("Channels you may follow", ...listed, quiet("A node lists patterns, not single channels. Click a pattern to complete it."))];
}

/**
 * @param {string} channel
 * @param {AbortSignal} left
 */
function followed(channel, left) {
  const status = make("p", { role: "status" }), events = make("ol", { className: "events" });
  const earlier = button("Show earlier events", () => begin(1));
  let stop = new AbortController();
  /** @type {Follower["say"]} */
  const say = (text, isError) => {
    if (status.textContent !== text) Object.assign(status, { textContent: text, className: isError ? "note open" : "live" });
  };
  /** @param {number} from */
  function begin(from) {
    stop.abort();
    stop = new AbortController();
    events.replaceChildren();
    earlier.hidden = true;
    say("Subscribing …");
    const signal = AbortSignal.any([left, stop.signal]);
    /** @type {Follower["show"]} */
    const show = event => {
      if (from === 0 && !events.firstChild) earlier.hidden = event.sequence === 1;
      events.prepend(row(event));
      if (events.children.length <= SHOWN_MAX) return;
      events.lastChild?.remove();
      earlier.hidden = true;
      say(`${LIVE} The newest ${SHOWN_MAX} are shown.`);
    };
    follow(channel, from, { say, show, signal }).catch(error => signal.aborted || say(message(error), true));
  }
  begin(0);
  return card(channel, status, events, earlier);
}

/** @param {ChannelEvent} event */
function row({ sequence, time, from, html, text = "" }) {
  const about = make("div", {}, make("b", {}, `#${sequence}`), quiet(moment(time)), ...(from ? [id(from)] : []));
  return make("li", {}, about, html ? markup(html) : make("p", {}, text));
}

/**
 * Follows a channel until the signal. A stream that is cut resumes after its last event.
 * @param {string} channel
 * @param {number} from The first number, or 0 for the latest events.
 * @param {Follower} follower
 */
async function follow(channel, from, { say, show, signal }) {
  for (let next = from; !signal.aborted; await new Promise(resolve => setTimeout(resolve, RETRY_AFTER))) {
    const response = await ask(`events/${encodeURIComponent(channel)}/${next}`, signal).catch(error => {
      // The node may be back soon.
      if (!(error instanceof DoorError && error.status >= 500)) throw error;
      say(error.message, true);
    });
    if (!response?.body) continue;
    say(LIVE);
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let partial = ""; ;) {
      const chunk = await reader.read().catch(() => null);
      if (!chunk || chunk.done) break;
      const lines = (partial + chunk.value).split("\n");
      partial = lines.pop() ?? "";
      for (const event of lines.map(line => JSON.parse(line))) {
        if (event.refused) throw Error(event.refused);
        show(event);
        next = event.sequence + 1;
      }
    }
  }
}

const LIVE = "Events appear here as they are published.";
const SHOWN_MAX = 200;
const RETRY_AFTER = 500;
