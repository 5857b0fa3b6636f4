// Displays the verdict. `data-verdict` has the name that `cmtp verify` gives it.

import { icon, make, sentence } from "./elements.js";
import { hasForwarderPart } from "./exchange.js";
import { NOT_WITNESSED, readableTimes } from "./times.js";

/** @import { Child, Tone } from "./elements.js" */
/** @import { Extras, Incomplete, Invalid, Newer, Trusted, Valid } from "./report.js" */

/**
 * @param {Valid | Invalid | Newer | Incomplete} report
 * @param {Trusted} trusted
 * @param {Extras} extras
 */
export function verdictView(report, trusted, extras) {
  if (report.verdict === "incomplete") return banner({ tone: "plain", title: "Not checked" }, PARTIAL);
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
  // [TSP-7] A timestamp MUST NOT make a message authentic.
  if (report.verdict === "accepted") {
    return banner({ tone: "open", title: "Accepted at your request: a signing key is disowned", verdict: "accepted" },
      `${readableTimes(sentence(report.fault))} This does not prove it authentic. ${EARLIER_THIEF}`, ...caveats(report, trusted));
  }
  if (report.verdict === "consistent" && report.fault.startsWith(STAMPED_BEFORE_THEFT)) {
    const unmet = report.peer_missing === null ? "it does not meet your witness policy" : "the peer that you entered did not sign it";
    return banner({ tone: "open", title: `Not proved: stamped before ${extras.cutoff ? "your date" : "the key was declared stolen"}`, verdict: "consistent" },
      `${readableTimes(sentence(report.fault))} The file is consistent, but not authentic. ${EARLIER_THIEF}`,
      caveat(extras.acceptsEarlier ? `It is not accepted, because ${unmet}.` : "You can choose to accept such a proof under More checks."), ...caveats(report, trusted));
  }
  // [RCP-7] Without a receipt by a trusted key, the file is only consistent.
  if (report.verdict === "consistent") {
    return banner({ tone: "open", title: "Not proved: consistent, but not authentic", verdict: "consistent" },
      `${sentence(report.fault)} Do not rely on the content below: it may be forged.`,
      extras.files.keyList !== undefined && report.timestamps.some(it => it.status === "trusted") && !extras.cutoff
        && caveat("The operator chooses the times in its key list. If you know that it disowned the key only after the timestamp, enter that date under More checks."),
      ...report.caveats.map(it => caveat(sentence(it))));
  }
  if (report.verdict === "authentic, but not signed by the peer") {
    return banner({ tone: "open", title: "Not proved: the peer did not sign", verdict: "not signed by the peer" },
      "The node signed this exchange, but the file has no valid signature of the peer that you entered.",
      make("code", "fault", report.fault), ...caveats(report, trusted));
  }
  const { tone, title, lack } = AUTHENTIC[report.verdict];
  const signers = trusted.peer && trusted.peer !== trusted.node ? "The node and the peer whose DIDs" : "The node whose DID";
  return banner({ tone, title, verdict: report.verdict },
    `${signers} you entered signed this exchange, and nothing was changed since. ${lack}`.trim(), ...caveats(report, trusted));
}

/**
 * @param {Valid} report
 * @param {Trusted} trusted
 */
function caveats(report, trusted) {
  const { forwarding, timestamps } = report;
  const isUnchecked = !trusted.peer && forwarding !== null && forwarding.evidence !== "served";
  return [
    isUnchecked && caveat(forwarding.evidence === "sealed"
      ? "The call was forwarded. Enter the peer's DID to check who served it."
      : "The call was forwarded, but the file has no valid signature of the peer."),
    ...report.caveats.map(it => caveat(sentence(it))),
    hasForwarderPart(report) && caveat("The peer signed only a part of the response. The final status is the forwarding node's."),
    timestamps.some(it => it.status === "not-checked") && caveat("The timestamp is not checked."),
    timestamps.some(it => it.status === "rejected") && caveat("A timestamp is rejected."),
  ];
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
export function caveat(text) {
  return make("p", "caveat open", icon("open"), text);
}

/** @satisfies {Record<string, { tone: Tone, title: string, lack: string }>} */
const AUTHENTIC = {
  "authentic": { tone: "good", title: "Authentic", lack: "" },
  "authentic, not witnessed": { tone: "open", title: "Authentic, but not witnessed", lack: NOT_WITNESSED },
  "authentic, not timestamped": { tone: "open", title: "Authentic, but not timestamped", lack: "It has no valid timestamp by an authority that you trust." },
};
/** The start of the text of `Unproved::StampedBeforeTheft` and `StampedBeforeCutoff`. */
const STAMPED_BEFORE_THEFT = "it existed by ";
export const PARTIAL = "This is the start of a stream that has no end, so it can't be authentic. cmtp verify checks such a file as far as it goes.";
const EARLIER_THIEF = "A thief may have had the key before the theft was declared.";
/** @type {Partial<Record<Invalid["cause"], string>>} */
const ADVICE = {
  "not-a-proof": "This file is not a CMTP proof. Ask its sender for the file that ends in .cmtp or .claim, as an unchanged attachment.",
  "damaged": "A check failed, so the file may be changed or damaged. Do not rely on it, and ask its sender for the original.",
};
