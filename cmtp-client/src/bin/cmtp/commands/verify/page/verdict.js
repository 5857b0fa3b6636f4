// Displays the verdict. `data-verdict` has the name that `cmtp verify` gives it.

import { icon, make, sentence } from "./elements.js";
import { hasForwarderPart, withheldParts } from "./exchange.js";

/** @import { Child, Tone } from "./elements.js" */
/** @import { Invalid, Newer, Trusted, Valid } from "./report.js" */

/**
 * @param {Valid | Invalid | Newer} report
 * @param {Trusted} trusted
 */
export function verdictView(report, trusted) {
  if (report.verdict === "needs a newer version") {
    return banner({ tone: "plain", title: "Needs a newer version", verdict: report.verdict }, sentence(report.fault));
  }
  if (report.verdict === "invalid" && report.cause === "other-node") {
    // The file's own DID is not shown, because the reader would be tempted to enter it.
    return banner({ tone: "open", title: "Check the DID: another node signed this file", verdict: "invalid" },
      "The file is intact, but the node whose DID you entered did not sign it. One wrong character is enough, so check the DID with its operator. For a forwarded call, the node is the one that the caller contacted.");
  }
  if (report.verdict === "invalid") {
    return banner({ tone: "bad", title: "Invalid", verdict: "invalid" }, ADVICE[report.cause] ?? "", make("code", "fault", report.fault));
  }
  // [RCP-7] Without a receipt by a trusted key, the file is only consistent.
  if (report.verdict === "consistent") {
    return banner({ tone: "open", title: "Not proved: consistent, but not authentic", verdict: "consistent" },
      `${sentence(report.fault)} Do not rely on the content below: it may be forged.`);
  }
  if (report.verdict !== "authentic") {
    return banner({ tone: "open", title: "Not proved: the peer did not sign", verdict: "not signed by the peer" },
      "The node signed this exchange, but the file has no valid signature of the peer that you entered.",
      make("code", "fault", report.fault));
  }
  const { forwarding } = report;
  const signers = trusted.peer && trusted.peer !== trusted.node ? "The node and the peer whose DIDs" : "The node whose DID";
  const isUnchecked = !trusted.peer && forwarding !== null && forwarding.evidence !== "served";
  return banner({ tone: "good", title: "Authentic", verdict: "authentic" },
    `${signers} you entered signed this exchange, and nothing was changed since.`,
    isUnchecked && caveat(forwarding.evidence === "sealed"
      ? "The call was forwarded. Enter the peer's DID to check who served it."
      : "The call was forwarded, but the file has no valid signature of the peer."),
    ...report.caveats.map(it => caveat(sentence(it))),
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
  "process": "The steps in this file break the protocol's rules. Do not rely on it.",
  "damaged": "A check failed, so the file may be changed or damaged. Do not rely on it, and ask its sender for the original.",
};
