// The node, its log, who watches the log, and one's sessions.

import { ask, list, node } from "./door.js";
import { facts, make, moment, one, part, quiet, table } from "./elements.js";

const healths = { good: "✓ Log intact", open: "? Log not compared", bad: "✗ Log broken" };

// Has the log compared, and says on every view how it is.
export async function look() {
  const log = await (await ask("log")).json();
  one("#health").textContent = healths[log.state];
  one("#health").className = log.state;
  if (log.state === "bad") alarm(log.text);
  return log;
}

export function alarm(text) {
  if (!text) return;
  one("#alarm span").textContent = `${text[0].toUpperCase()}${text.slice(1)}`;
  one("#alarm").hidden = false;
  one("#health").textContent = healths.bad;
  one("#health").className = "bad";
  document.title = "✗ Do not rely on this node";
}

export async function about() {
  const [log, sessions] = await Promise.all([
    part(look(), shown),
    part(list("0xI:session:list"), ({ grants }) => [grants.length
      ? table(["Session", "From", "Until"], grants.map(it => [make("code", {}, it.grant), moment(it.begun * 1000), moment(it.ends * 1000)]))
      : make("p", {}, "None.")]),
  ]);
  return [
    make("h1", {}, "This door's node"),
    facts([["Address", node.address], ["Its key", node.did], ["You", node.you]]),
    make("h2", {}, "Its log"),
    quiet("The node records its responses in a public, append-only log, so it can't retract them."),
    ...log,
    make("h2", {}, "Your sessions"), ...sessions,
  ];
}

function shown({ state, text, name, size, witnesses }) {
  const verdict = make("p", { className: state }, text);
  if (!name) return [verdict];
  const times = witnesses.filter(it => it.time).map(it => it.time * 1000);
  const age = times.length
    ? `Signed ${ago(Math.min(...times))}, by the first witness's clock.`
    : "The node's newest checkpoint. It has no timestamp, because only witnesses add one.";
  return [
    verdict,
    facts([
      ["Name", name],
      ["Checkpoint", `${size.toLocaleString()} entries in the log, as last signed by the node.`],
      ["Age", age],
    ]),
    quiet("This was compared by cmtp, not by this page."),
    make("h2", {}, "Witnesses"),
    ...watched(witnesses),
  ];
}

function watched(witnesses) {
  if (!witnesses.length) {
    return [make("p", { className: "open" }, "None. You have only the node's word that others see the same log. Its operator can add witnesses.")];
  }
  const means = {
    good: it => `Signed the same checkpoint, ${moment(it.time * 1000)}`,
    bad: () => "Invalid signature",
    open: () => "Not checked: its key is not known here",
  };
  return [
    quiet("A witness signs a checkpoint only if the log has only grown. A witness that you trust ensures that everyone sees the same log."),
    table(["Witness", "Status"], witnesses.map(it => [make("code", {}, it.name), make("span", { className: it.state }, means[it.state](it))])),
  ];
}

function ago(time) {
  const seconds = Math.max(0, Math.round((Date.now() - time) / 1000));
  const [count, unit] = [[86400, "day"], [3600, "hour"], [60, "minute"], [1, "second"]]
    .map(([length, unit]) => [Math.floor(seconds / length), unit]).find(([count]) => count) ?? [0, "second"];
  return `${count} ${unit}${count === 1 ? "" : "s"} ago`;
}
