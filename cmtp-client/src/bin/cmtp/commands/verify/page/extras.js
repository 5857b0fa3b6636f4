// The optional inputs under "More checks", and the record of them in the result.

import { byId, card, make, pairs } from "./elements.js";
import { EXTRA_NAMES, sha256 } from "./report.js";

/** @import { ExtraName, Extras, Invalid } from "./report.js" */
/** @typedef {{ name: ExtraName, text: string }} ExtraError */

/** @type {Map<ExtraName, File>} */
const extraFiles = new Map();
const acceptInput = /** @type {HTMLInputElement} */ (byId("accept"));
const cutoffInput = /** @type {HTMLInputElement} */ (byId("cutoff"));

/**
 * Calls `onChange` after the reader has changed one of the inputs.
 * @param {() => void} onChange
 */
export function watchExtras(onChange) {
  for (const name of EXTRA_NAMES) {
    const input = /** @type {HTMLInputElement} */ (byId(name));
    input.addEventListener("change", () => {
      if (!input.files?.length) return;
      setExtra(name, input.files[0]);
      // Otherwise the same name could not be chosen again.
      input.value = "";
      onChange();
    });
    byId(`${name}-remove`).addEventListener("click", () => {
      setExtra(name, undefined);
      // The button is hidden now.
      input.focus();
      onChange();
    });
  }
  acceptInput.addEventListener("change", () => {
    enableCutoff();
    onChange();
  });
  cutoffInput.addEventListener("change", onChange);
}

function enableCutoff() {
  cutoffInput.disabled = !acceptInput.checked;
  if (cutoffInput.disabled) cutoffInput.value = "";
}

/** @param {ExtraName} name */
export function extraFile(name) {
  return extraFiles.get(name);
}

/**
 * @param {ExtraName} name
 * @param {File | undefined} file
 */
export function setExtra(name, file) {
  if (file) extraFiles.set(name, file);
  else extraFiles.delete(name);
  byId(`${name}-name`).replaceChildren(file ? make("bdi", "", file.name) : "None");
  byId(`${name}-remove`).hidden = !file;
  byId("more-count").textContent = extraFiles.size > 0 ? `${extraFiles.size} added` : "optional";
  // `--accept-stamped` requires `--tsa-roots`.
  acceptInput.disabled = !extraFiles.has("roots");
  if (acceptInput.disabled) acceptInput.checked = false;
  enableCutoff();
}

/**
 * Returns the name of the input that contains an element.
 * @param {EventTarget | null} target
 */
export function extraAt(target) {
  return EXTRA_NAMES.find(name => target instanceof Node && byId(name).closest(".extra")?.contains(target));
}

/** @returns {Promise<Extras | ExtraError>} */
export async function readExtras() {
  /** @type {Extras} */
  const extras = { files: {}, acceptsEarlier: acceptInput.checked, cutoff: cutoffInput.value };
  for (const [name, file] of [...extraFiles]) {
    const { mebibytes } = EXTRA_KINDS[name];
    if (file.size > mebibytes * 2 ** 20) return { name, text: `This file is larger than ${mebibytes} MiB. Choose another, or remove it.` };
    const buffer = await file.arrayBuffer().catch(() => null);
    if (!buffer) return { name, text: "The browser could not read this file. It may have been moved or changed. Choose it again." };
    const bytes = new Uint8Array(buffer);
    extras.files[name] = { name: file.name, sha256: await sha256(bytes), bytes: name === "policy" ? normalizeText(bytes) : bytes };
  }
  return extras;
}

/**
 * Drops byte order marks and converts CRLF to LF, as `cmtp verify` does.
 * @param {Uint8Array} bytes
 */
function normalizeText(bytes) {
  return new TextEncoder().encode(new TextDecoder().decode(bytes).replace(/\r?\n\ufeff?/g, "\n"));
}

/**
 * Returns the error, if the verifier rejected one of these inputs instead of the proof.
 * @param {Invalid} report
 * @returns {ExtraError | undefined}
 */
export function extraError({ cause }) {
  switch (cause) {
    case "policy": return { name: "policy", text: "This file is not a valid witness policy. Choose another, or remove it." };
    case "roots": return { name: "roots", text: "This file has no usable certificate in PEM or DER. Choose another, or remove it." };
    case "key-list": return { name: "keyList", text: "This file is not a key list of a DID that you entered. Check the DID and the file." };
    default: return undefined;
  }
}

/** @param {ExtraError | undefined} error */
export function showExtraError(error) {
  for (const name of EXTRA_NAMES) {
    byId(`${name}-error`).textContent = error?.name === name ? error.text : "";
    byId(name).ariaInvalid = String(error?.name === name);
  }
  if (error) byId("more").setAttribute("open", "");
}

/**
 * Names the inputs of a result, because the form is not printed. Returns null without optional inputs.
 * @param {{ name: string, sha256: string }} proof
 * @param {Extras} extras
 */
export function extrasView(proof, { files, acceptsEarlier, cutoff }) {
  if (Object.keys(files).length === 0) return null;
  const describe = (/** @type {typeof proof | undefined} */ file) =>
    file ? make("span", "", make("bdi", "", file.name), make("code", "quiet", `SHA-256 ${file.sha256}`)) : "None";
  const element = card("Inputs of this check", pairs("inputs", [
    { name: "Proof", value: describe(proof) },
    ...Object.entries(EXTRA_KINDS).map(([name, { label }]) => ({ name: label, value: describe(files[/** @type {ExtraName} */ (name)]) })),
    { name: "Accept a proof stamped before its key was declared stolen", value: acceptsEarlier ? `Yes${cutoff ? `, if stamped before ${cutoff} 00:00 UTC` : ""}` : "No" },
  ]));
  element.id = "inputs";
  return element;
}

/**
 * In the order of the form. The size limits are those of `cmtp verify`, which has none for a key list.
 * @type {Record<ExtraName, { label: string, mebibytes: number }>}
 */
export const EXTRA_KINDS = {
  stamps: { label: "Timestamp file", mebibytes: 8 },
  roots: { label: "Trusted timestamp certificates", mebibytes: 8 },
  policy: { label: "Witness policy", mebibytes: 1 },
  keyList: { label: "Newer key list", mebibytes: 8 },
};
