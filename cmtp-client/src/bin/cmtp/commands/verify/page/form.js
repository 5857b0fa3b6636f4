// Reads the form, and verifies again after each change. The DIDs never come from the file.

import { claimView, isClaim } from "./claim.js";
import { byId, count, make } from "./elements.js";
import { exchangeView } from "./exchange.js";
import { EXTRA_KINDS, extraAt, extraError, extraFile, extrasView, readExtras, setExtra, showExtraError, watchExtras } from "./extras.js";
import { verify } from "./report.js";
import { timesView } from "./times.js";
import { PARTIAL, banner, verdictView } from "./verdict.js";

/** @import { ExtraError } from "./extras.js" */
/** @typedef {{ verdict?: Node, details?: Node[], nodeError?: string, peerError?: string, unusable?: ExtraError }} View */

/** `limits::STORED_MAX`. */
const FILE_MAX = 2 ** 30;

const fileInput = /** @type {HTMLInputElement} */ (byId("file"));
const nodeInput = /** @type {HTMLTextAreaElement} */ (byId("node"));
const peerInput = /** @type {HTMLTextAreaElement} */ (byId("peer"));
const readerInput = /** @type {HTMLTextAreaElement} */ (byId("reader"));
/** @type {File[]} */
let chosen = [];
/** Counts the changes, so that a slow check can't show its verdict beside newer input. */
let revision = 0;

async function update() {
  const started = ++revision;
  document.body.ariaBusy = "true";
  showChosen();
  if (chosen.length > 0) show({ verdict: banner({ tone: "plain", title: "Checking…" }, "A large file takes a moment.") });
  /** @type {View} */
  const view = await evaluate().catch(error => ({
    verdict: banner({ tone: "plain", title: "Not checked" },
      "The browser could not read or check this file. Choose it again, try a current browser, or run cmtp verify.",
      make("code", "fault", String(error))),
  }));
  if (started !== revision) return;
  show(view);
  for (const [id, error = ""] of Object.entries({ node: view.nodeError, peer: view.peerError })) {
    byId(`${id}-error`).textContent = error;
    byId(id).ariaInvalid = String(error !== "");
  }
  showExtraError(view.unusable);
  document.body.ariaBusy = "false";
  // On a narrow screen, the verdict is below the form.
  if (byId("verdict").querySelector("[data-verdict]")) byId("verdict").scrollIntoView({ block: "nearest" });
}

/** @returns {Promise<View>} */
async function evaluate() {
  const nodes = didIn(nodeInput).split(/[,;]|(?=did:key:|fleet:)/).filter(it => it !== "");
  const trusted = { node: nodes.join(" "), peer: didIn(peerInput), reader: readerInput.value.trim().normalize() || undefined };
  const files = chosen, [file] = files, isConfirmed = byId("from-link").hidden;
  const hasClaim = files.length === 1 && await isClaim(file);
  if (files === chosen) byId("for-claim").hidden = !hasClaim && !trusted.reader;
  const nodeError = (await Promise.all(nodes.map(didError))).find(it => it !== "") ?? "";
  const errors = { nodeError, peerError: trusted.peer.startsWith("fleet:") ? "A peer is one node. Enter its did:key." : await didError(trusted.peer) };
  const waiting = (/** @type {string} */ title, /** @type {string} */ text) => ({ ...errors, verdict: banner({ tone: "plain", title }, text) });
  if (!file) return extraFile("stamps") ? waiting("Choose the proof", "A timestamp file is checked with its proof, whose name ends in .cmtp.") : errors;
  if (files.length > 1) return waiting("Choose one proof", "This page verifies one proof at a time, with at most one .stamp file. Add other files under More checks.");
  if (file.name.endsWith(".cmtp.part")) {
    return waiting("Not checked", PARTIAL);
  }
  if (file.size > FILE_MAX) return waiting("Not checked", "A proof has at most 1 GiB, and this file is larger.");
  if (!trusted.node) return waiting("Enter the node's DID", "Anyone can sign a file, so this page never takes the DID from it.");
  if (errors.nodeError || errors.peerError) return waiting("Correct the DID", "The file is checked once the DID is valid.");
  if (!hasClaim && trusted.reader) return waiting("Not a claim", "Only a claim is made for a reader. To verify this file as a proof, clear the text under Made for.");
  if (!hasClaim && nodes.length > 1) return waiting("Enter one DID", "A proof has one node. Only a claim can have several.");
  if (!isConfirmed) return waiting("Compare the DID", "It came from a link. The file is checked once you confirm it.");
  const extras = await readExtras();
  if (!("files" in extras)) return unusableView(extras);
  const report = await verify(trusted, new Uint8Array(await file.arrayBuffer()), extras);
  if ("kind" in report) {
    const { verdict, details } = claimView(report);
    return { verdict, details: [...details, extrasView({ name: file.name, sha256: report.sha256 }, extras)].filter(it => it !== null) };
  }
  const unusable = report.verdict === "invalid" && extraError(report);
  if (unusable) return unusableView(unusable, report.fault);
  const content = "layers" in report ? [timesView(report, extras), ...exchangeView(report, trusted)] : [];
  const details = [...content, extrasView({ name: file.name, sha256: report.sha256 }, extras)];
  return { verdict: verdictView(report, trusted, extras), details: details.filter(it => it !== null) };
}

/**
 * The proof gets no verdict, because the fault is in another file.
 * @param {ExtraError} unusable
 * @param {string} [fault]
 * @returns {View}
 */
function unusableView(unusable, fault = "") {
  const title = `Not checked: the ${EXTRA_KINDS[unusable.name].label.toLowerCase()} can't be used`;
  return { unusable, verdict: banner({ tone: "plain", title }, unusable.text, fault && make("code", "fault", fault)) };
}

/** @param {View} view */
function show({ verdict, details = [] }) {
  byId("verdict").replaceChildren(verdict ?? "");
  byId("details").replaceChildren(...details);
  byId("intro").hidden = details.length > 0 || byId("verdict").querySelector("[data-verdict]") !== null;
}

/**
 * Drops the spaces, invisible characters and quotes that come with pasted text.
 * @param {HTMLTextAreaElement} input
 */
function didIn(input) {
  return input.value.replace(/[\s\p{Cf}]/gu, "").replace(/^["'`“‘]|["'`”’]$/g, "");
}

/**
 * Returns the fault of a DID, or "" if it is valid or empty.
 * @param {string} did
 */
async function didError(did) {
  if (!did) return "";
  if (did.startsWith("did:web:")) return "This page can't look up a domain. Enter the did:key from the domain's did.json.";
  if (/…|\.\./.test(did)) return "This DID is shortened. Enter all 56 characters.";
  const report = await verify({ node: did, peer: "" }, new Uint8Array());
  const isInvalid = !("kind" in report) && report.verdict === "invalid" && report.cause === "node-did";
  if (isInvalid && did.startsWith("fleet:")) return "Not a valid fleet ID. It starts with fleet:z6Mk and has 54 characters.";
  return isInvalid ? "Not a valid DID. It starts with did:key:z6Mk and has 56 characters." : "";
}

/** @param {FileList | null | undefined} files */
function choose(files) {
  if (!files?.length) return;
  const stamps = [...files].filter(it => /\.stamp$/i.test(it.name));
  const stamp = stamps.length === 1 ? stamps[0] : undefined;
  const proofs = [...files].filter(it => it !== stamp);
  setExtra("stamps", stamp ?? stampChosenFor(proofs[0]));
  // A door stores an export beside the proof, and a reader may choose all the files.
  const others = proofs.filter(it => !it.name.endsWith(".cmtp.asice"));
  if (proofs.length > 0) chosen = others.length > 0 ? others : proofs;
  update();
}

/**
 * Returns the timestamp file if it was chosen ahead of this proof, and not for the previous one.
 * @param {File} proof
 */
function stampChosenFor(proof) {
  const stamp = extraFile("stamps");
  const isAhead = chosen.length === 0 || (stamp?.name === `${proof.name}.stamp` && chosen[0].name !== proof.name);
  return isAhead ? stamp : undefined;
}

function showChosen() {
  if (chosen.length === 0) return;
  const size = count(chosen.reduce((sum, it) => sum + it.size, 0), "byte");
  byId("file-name").replaceChildren(make("bdi", "", chosen.length > 1 ? count(chosen.length, "file") : chosen[0].name));
  byId("file-hint").textContent = `${size}${extraFile("stamps") ? " · with a timestamp file" : ""} · choose another`;
  byId("form").classList.add("has-file");
}

/** Fills in the DIDs of `#did=…&peer=…`. They count only after the reader has confirmed them. */
function readLink() {
  const link = new URLSearchParams(location.hash.slice(1));
  if (link.has("did")) {
    nodeInput.value = link.get("did") ?? "";
    peerInput.value = link.get("peer") ?? "";
    byId("from-link").hidden = false;
  }
  update();
}

fileInput.addEventListener("change", () => {
  choose(fileInput.files);
  // Otherwise the same name could not be chosen again.
  fileInput.value = "";
});
for (const input of [nodeInput, peerInput, readerInput]) {
  input.addEventListener("input", update);
  input.addEventListener("keydown", event => event.key === "Enter" && event.preventDefault());
}
watchExtras(update);
byId("compared").addEventListener("click", () => {
  byId("from-link").hidden = true;
  update();
});
addEventListener("dragover", event => {
  if (!event.dataTransfer?.types.includes("Files")) return;
  event.preventDefault();
  document.body.classList.add("dragging");
});
addEventListener("dragleave", () => document.body.classList.remove("dragging"));
addEventListener("drop", event => {
  document.body.classList.remove("dragging");
  if (!event.dataTransfer?.files.length) return;
  event.preventDefault();
  const { files } = event.dataTransfer;
  const name = extraAt(event.target);
  if (!name || files.length > 1) return choose(files);
  setExtra(name, files[0]);
  update();
});
addEventListener("hashchange", readLink);
readLink();
