// Displays the statements of timestamp authorities and witnesses, and a declared theft.

import { card, make, sentence } from "./elements.js";

/** @import { Child, Tone } from "./elements.js" */
/** @import { Extras, Timestamp, Valid } from "./report.js" */

/**
 * Returns null if there is nothing to report.
 * @param {Valid} report
 * @param {Extras} extras
 */
export function timesView(report, { files }) {
  const rows = [
    ...report.timestamps.map(timestampRow),
    files.roots && !files.stamps && timeRow("Timestamp", { tone: "open", state: "Missing" },
      "No timestamp file is added. Choose the file that has the proof's name and ends in .stamp."),
    files.policy && witnessRow(report),
  ].filter(it => it !== undefined);
  // The notes start with one for each timestamp.
  const notes = report.time_notes.slice(report.timestamps.length);
  if (rows.length + notes.length === 0) return null;
  const element = card("Timestamps and witnesses",
    rows.length > 0 && make("ul", "signers", ...rows),
    ...notes.map(it => make("p", "notice open", readableTimes(sentence(it)))));
  element.id = "times";
  return element;
}

/** @param {Timestamp} timestamp */
function timestampRow(timestamp) {
  // [TSP-5] Without trusted certificates, a verifier MUST say that it has not checked the timestamp.
  if (timestamp.status === "not-checked") {
    return timeRow("Timestamp", { tone: "open", state: "Not checked" },
      "This timestamp is not checked, so it shows nothing yet. Add trusted timestamp certificates under More checks.");
  }
  if (timestamp.status === "rejected") {
    return timeRow("Timestamp", { tone: "bad", state: "Rejected" }, "This timestamp shows nothing.", make("p", "quiet", `Cause: ${timestamp.fault}.`));
  }
  const { time, authority, is_logged, expired } = timestamp;
  return timeRow("Timestamp", { tone: "signed", state: "Trusted" },
    `The exchange existed${is_logged ? " and was in the node's log" : ""} no later than ${readableTimes(time)}.`,
    make("p", "quiet", "Timestamp authority: ", make("bdi", "", authority)),
    // [TSP-6]
    expired !== null && make("p", "notice open", `The authority's certificate was valid then, but expired at ${readableTimes(expired)}.`));
}

/** @param {Valid} report */
function witnessRow({ verdict, standing: { witnesses, index } }) {
  if (witnesses) {
    return timeRow("Witnesses", { tone: "signed", state: "Policy met" },
      `The witnesses that your policy requires signed a state of the node's log that has this exchange as entry ${index}.`,
      ...witnesses.map(it => make("p", "quiet", "Witness: ", make("bdi", "", it.name))));
  }
  if (verdict === "authentic, not witnessed") return timeRow("Witnesses", { tone: "open", state: "Policy not met" }, NOT_WITNESSED);
  // These verdicts take precedence, so they do not show whether the policy requires a witness.
  if (verdict === "consistent" || verdict === "authentic, but not signed by the peer") {
    return timeRow("Witnesses", { tone: "open", state: "Not witnessed" }, "Under your policy, this file does not count as witnessed.");
  }
  return timeRow("Witnesses", { tone: "plain", state: "Not checked" }, "Your policy requires no witness, so none was checked.");
}

/**
 * @param {string} subject
 * @param {{ tone: Tone | "signed", state: string }} result
 * @param {string} text
 * @param {Child[]} more
 */
function timeRow(subject, { tone, state }, text, ...more) {
  return make("li", "", make("b", "", subject), make("div", "", make("p", "", text), ...more), make("span", `pill ${tone}`, state));
}

/**
 * Rewrites each RFC 3339 time in a text. It keeps all digits, because the order of two times can decide.
 * @param {string} text
 */
export function readableTimes(text) {
  return text.replace(/(\d{4}-\d\d-\d\d)T([\d:.]+)Z/g, "$1 $2 UTC");
}

export const NOT_WITNESSED = "The file does not show that the witnesses of your policy saw it in the node's log, or the policy does not list that log.";
