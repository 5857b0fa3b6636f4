// Displays the verdict. `data-verdict` has the name that `cmtp verify` gives it.

import { icon, make } from "./elements.js";
import { hasForwarderPart, withheldParts } from "./exchange.js";

/** @import { Child, Tone } from "./elements.js" */
/** @import { Invalid, Trusted, Valid } from "./report.js" */

/**
 * @param {Valid | Invalid} report
 * @param {Trusted} trusted
 */
export function verdictView(report, trusted) {
  if (report.verdict === "invalid") {
    return banner({ tone: "bad", title: "Invalid", verdict: "invalid" }, ADVICE[report.cause] ?? "", make("code", "fault", report.fault));
  }
  // [RCP-7] Without a receipt by a trusted key, the file is only consistent.
  if (report.verdict === "consistent") {
    const reason = report.unlogged
      ? "The file has no receipt from the node, as for a request that was rejected before login."
      : "The node replaced the signing key as possibly compromised, and nothing proves that the signature is older.";
    return banner({ tone: "open", title: "Not proved: consistent, but not authentic", verdict: "consistent" },
      `${reason} Do not rely on the content below: it may be forged.`);
  }
  if (report.peer_missing !== null) {
    return banner({ tone: "open", title: "Not proved: the peer did not sign", verdict: "not signed by the peer" },
      "The node signed this exchange, but the file has no valid signature of the peer that you entered.",
      make("code", "fault", report.peer_missing));
  }
  const { forwarding } = report;
  const signers = trusted.peer && trusted.peer !== trusted.node ? "The node and the peer whose DIDs" : "The node whose DID";
  const isUnchecked = !trusted.peer && forwarding !== null && forwarding.evidence !== "served";
  return banner({ tone: "good", title: "Authentic", verdict: "authentic" },
    `${signers} you entered signed this exchange, and nothing was changed since.`,
    isUnchecked && caveat(forwarding.evidence === "sealed"
      ? "The call was forwarded. Enter the peer's DID to check who served it."
      : "The call was forwarded, but the file has no valid signature of the peer."),
    hasForwarderPart(report) && caveat("The peer signed only a part of the response. The final status is the forwarding node's."),
    withheldParts(report).length > 0 && caveat("Parts are withheld from this copy."),
    report.is_cut && caveat("The response was cut before its end."));
}

/**
 * @param {{ tone: Tone, title: string, verdict?: string }} heading
 * @param {string} text
 * @param {Child[]} more
 */
export function banner({ tone, title, verdict }, text, ...more) {
  const element = make("section", `banner ${tone}`, icon(tone), make("div", "", make("h2", "", title), make("p", "", text), ...more));
  if (verdict) element.dataset.verdict = verdict;
  return element;
}

/** @param {string} text */
function caveat(text) {
  return make("p", "caveat open", icon("open"), text);
}

/** @type {Partial<Record<Invalid["cause"], string>>} */
const ADVICE = {
  "not-a-proof": "This file is not a CMTP proof. Ask its sender for the file that ends in .cmtp.",
  // The file's own DID is not shown, because the reader would be tempted to enter it.
  "other-node": "The node whose DID you entered did not sign this file. Check the DID with its operator. For a forwarded call, the node is the one that the caller contacted.",
  "process": "The steps in this file break the protocol's rules. Do not rely on it.",
  "damaged": "A check failed, so the file may be changed or damaged. Do not rely on it, and ask its sender for the original.",
};
