// The calls through this door, and one of them as a tree.

import { load } from "./door.js";
import { make, markup, one, save } from "./elements.js";

const calls = new Map();

// Takes what the door lists, the newest first.
export async function take(listed) {
  for (const id of calls.keys()) {
    if (listed.some(call => call.id === id)) continue;
    calls.delete(id);
    one(`#calls [href="#/calls/${id}"]`).parentElement.remove();
    one("#calls > p").textContent = "Older calls were dropped.";
    one("#calls > p").hidden = false;
  }
  for (const call of listed.reverse()) {
    if (calls.has(call.id)) continue;
    const exchange = await judged(call);
    calls.set(call.id, exchange);
    if (calls.size === 1) one("#calls > p").hidden = true;
    one("#calls ol").prepend(row(call.id, exchange));
  }
}

// An authentic exchange that is another than the one listed is as wrong as a changed one.
async function judged(call) {
  if (!call.kept) return call;
  const exchange = await load(`calls/${call.id}`).catch(error => {
    // It made room for others since it was listed.
    if (error.status === 410) return null;
    throw error;
  });
  if (!exchange) return call;
  if (exchange.verdict === "invalid") return { ...call, ...exchange };
  return exchange.id === call.id ? exchange : { ...call, verdict: "invalid", fault: "This is not the exchange that was listed." };
}

const marks = { authentic: ["✓", "authentic"], consistent: ["?", "not proved"], invalid: ["✗", "not authentic"] };

function row(id, call) {
  const [mark, word] = marks[call.verdict] ?? ["–", "too large to store, not verified"];
  const time = make("time", {}, new Date(call.time / 1000).toLocaleTimeString());
  const status = call.html ? `${call.status_text}, ${word}` : word;
  return make("li", {}, make("a", { href: `#/calls/${id}` },
    make("span", { className: call.verdict ?? "quiet", ariaHidden: "true" }, mark),
    make("span", {}, call.request ?? call.target), time, make("small", {}, status)));
}

// Shows a call; whether there is one with this id.
export function open(id) {
  const call = calls.get(id);
  if (!call) return false;
  one("#call article").replaceChildren(...told(call));
  one("#call").focus();
  scrollTo(0, 0);
  if (call.verdict === "authentic" && !call.isProved) prove(id, call);
  return true;
}

function told(call) {
  if (call.html) {
    const tree = markup(call.html);
    tree.querySelector("dl").after(make("p", {}, save(call), make("small", { id: "proof", role: "status" })));
    return [tree];
  }
  if (call.fault) {
    return [
      make("header", {}, make("p", { className: "bad" }, "Not authentic: do not rely on this response.")),
      make("h1", {}, `The response for ${call.target} is not what the node sealed.`),
      make("p", {}, call.fault),
    ];
  }
  return [make("h1", {}, `${call.method} ${call.target}`), make("p", {}, "This exchange was too large to store, so there is nothing to verify.")];
}

// The node proves that its log has the exchange: the tree says so then, and the saved file, too.
async function prove(id, call) {
  const note = one("#proof");
  note.textContent = "Requesting the inclusion proof from the node …";
  try {
    const proved = await load(`calls/${id}/proved`);
    if (proved.verdict !== "authentic" || proved.id !== id) throw Error(`The node's proof is invalid: ${proved.fault ?? "it belongs to another exchange"}`);
    calls.set(id, { ...proved, isProved: true });
    // Somebody may read another one by now.
    if (!note.isConnected) return;
    const unfolded = [...document.querySelectorAll("#call details")].map(it => it.open);
    one("#call article").replaceChildren(...told(calls.get(id)));
    document.querySelectorAll("#call details").forEach((it, at) => { it.open = unfolded[at]; });
  } catch (error) {
    note.textContent = error.message;
  }
}
