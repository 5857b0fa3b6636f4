// Channels, and one of them live.

import { ask, list, node } from "./door.js";
import { make, moment, part, question, quiet, table } from "./elements.js";
import { lead } from "./names.js";

export async function channels(channel, signal) {
  if (channel) return followed(channel, signal);
  const open = await part(list("0xI:session:targets"), ({ targets }) => {
    const listed = targets.filter(it => it.target.startsWith("0xE:"));
    return [listed.length ? table(["Channel", "Description"], listed.map(it => [lead(it.target), it.about])) : make("p", {}, "None. Ask the node's operator for access.")];
  });
  return [
    make("h1", {}, "Channels"),
    quiet("A channel carries events. Each appears here as it is published."),
    question("Follow a channel", "alarms:kitchen", "Follow", "", name => { location.hash = `#/channels/${encodeURIComponent(name.replace(/^0xE:/, ""))}`; }),
    make("h2", {}, "Channels you may follow"),
    ...open,
    quiet("A node lists patterns, not single channels: ** matches every name with that prefix."),
  ];
}

function followed(channel, signal) {
  const state = make("p", { role: "status" });
  const say = (text, className = "") => {
    if (state.textContent !== text) Object.assign(state, { textContent: text, className });
  };
  const events = make("ol", { className: "events" });
  let stop = new AbortController();
  const begin = from => {
    stop.abort();
    stop = new AbortController();
    events.replaceChildren();
    say(LIVE);
    follow(channel, from, AbortSignal.any([signal, stop.signal]), say, event => {
      events.prepend(row(event));
      if (events.children.length <= SHOWN) return;
      events.lastChild.remove();
      say(`${LIVE} The newest ${SHOWN} are shown.`);
    }).catch(error => {
      if (error.name === "AbortError") return;
      earlier.remove();
      say(error.message, "open");
    });
  };
  const earlier = make("button", { onclick: () => { earlier.remove(); begin(1); } }, "Show earlier events, too");
  begin(0);
  return [make("p", {}, make("a", { href: "#/channels" }, "‹ All channels")), make("h1", {}, channel), state, make("p", {}, earlier), events];
}

function row({ sequence, time, from, text, rest }) {
  const whole = rest ? `${text} … (${rest} bytes more)` : text;
  const by = from ? `, by ${from === node.you ? "you" : from}` : "";
  return make("li", {}, make("div", {}, whole), make("small", {}, `${sequence}, ${moment(time)}${by}`));
}

// Follows until `signal` says stop, and again from behind the last event where the stream was cut.
async function follow(channel, from, signal, say, show) {
  for (let next = from; !signal.aborted; await new Promise(resolve => setTimeout(resolve, 500))) {
    const answer = await ask(`events/${encodeURIComponent(channel)}/${next}`, signal).catch(error => {
      // The node may be back soon.
      if (!(error.status >= 500)) throw error;
      say(error.message, "open");
    });
    if (!answer) continue;
    say(LIVE);
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    let begun = "";
    for (;;) {
      // A connection that was lost is a stream that was cut.
      const { value, done } = await reader.read().catch(() => ({ done: true }));
      if (done) break;
      const lines = (begun + value).split("\n");
      begun = lines.pop();
      for (const event of lines.map(line => JSON.parse(line))) {
        if (event.refused) throw Error(event.refused);
        show(event);
        next = event.sequence + 1;
      }
    }
  }
}

const LIVE = "Events appear here as they are published.";
// Events that are kept in view.
const SHOWN = 200;
