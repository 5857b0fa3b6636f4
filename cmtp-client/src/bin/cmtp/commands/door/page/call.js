// One call through this door.

import { load } from "./door.js";
import { banner, make, message, one } from "./elements.js";
import { exchangeView } from "./exchange.js";

/** @import { Call } from "./calls.js" */

/** @param {Call | undefined} call */
export function showCall(call) {
  const content = contentOf(call);
  one("#call").replaceChildren(make("a", { className: "back", href: "#/calls" }, "‹ All calls"), content);
  one("#call").focus({ preventScroll: true });
  scrollTo(0, 0);
  if (call?.result?.verdict === "authentic" && !call.isProved) prove(call, content);
}

/** @param {Call | undefined} call */
function contentOf(call) {
  if (!call) return banner("plain", "The door no longer has this call.", "It holds only its latest calls in memory.");
  const { listed, result } = call;
  if (result && result.verdict !== "invalid") return exchangeView(result);
  return make("article", {}, make("header", {}, make("h1", {}, `${listed.method} ${listed.target}`)), result
    ? banner("bad", "✗ Not authentic: do not rely on this response.", result.fault)
    : banner("plain", "Not verified by this browser", "The exchange was too large to hold in memory."));
}

/**
 * Adds the proof that the node's log has the exchange, to the view and to the download.
 * @param {Call} call
 * @param {HTMLElement} shown
 */
async function prove(call, shown) {
  const note = make("span", { role: "status" }, " Requesting the log's proof …");
  shown.querySelector(".verdict p")?.append(note);
  try {
    const proved = await load(`calls/${call.listed.id}/proved`);
    if (proved.verdict === "invalid") throw Error(`The node's proof is invalid: ${proved.fault}`);
    if (proved.verdict !== "authentic" || proved.id !== call.listed.id) throw Error("The node's proof belongs to another exchange.");
    Object.assign(call, { result: proved, isProved: true });
    const view = exchangeView(proved), steps = shown.querySelectorAll("details");
    view.querySelectorAll("details").forEach((step, index) => { step.open = steps[index].open; });
    // This does nothing if the user has moved on.
    shown.replaceWith(view);
  } catch (error) {
    note.textContent = ` ${message(error)}`;
  }
}
