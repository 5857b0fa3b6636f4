// Displays a claim about the amounts in several responses.

import { card, make, pairs, sentence } from "./elements.js";
import { banner, caveat } from "./verdict.js";

/** @import { Tone } from "./elements.js" */
/** @import { Claim } from "./report.js" */

/** @param {File} file */
export async function isClaim(file) {
  const start = new Uint8Array(await file.slice(0, CLAIM_MAGIC.length).arrayBuffer());
  return String.fromCharCode(...start) === CLAIM_MAGIC;
}

/** @param {Claim} claim */
export function claimView(claim) {
  const heading = { ...CLAIM_HEADINGS[claim.verdict], verdict: claim.verdict };
  if (!claim.responses) return { verdict: banner(heading, sentence(claim.fault)), details: [] };
  const shows = claim.verdict === "authentic"
    ? `It proves that ${claim.statement}.`
    : `${sentence(claim.fault)} Do not rely on its statement that ${claim.statement}.`;
  const responses = claim.responses.map(({ request, rows }, index) =>
    card(`Response ${index + 1}`, pairs("inputs", [["request", request], ...rows].map(([label, text]) =>
      ({ name: `${label[0].toUpperCase()}${label.slice(1)}`, value: make("code", "", text) })))));
  return {
    verdict: banner(heading, shows, make("p", "", sentence(claim.limits)), ...claim.caveats.map(it => caveat(sentence(it)))),
    details: [card("Made for", make("bdi", "", claim.for)), ...responses],
  };
}

/** The part of `binding::CLAIM_MAGIC` that a transfer as text leaves unchanged. */
const CLAIM_MAGIC = "\x89CLAIM";
/** @type {Record<Claim["verdict"], { tone: Tone, title: string }>} */
const CLAIM_HEADINGS = {
  "authentic": { tone: "good", title: "Authentic claim" },
  "made for another reader": { tone: "bad", title: "Made for another reader" },
  "consistent": { tone: "open", title: "Not proved: a response is not authentic" },
  "repeated": { tone: "open", title: "Not proved: a path counts twice" },
  "needs a newer version": { tone: "plain", title: "Needs a newer version" },
  "invalid": { tone: "bad", title: "Invalid claim" },
};
