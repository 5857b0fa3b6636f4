// Shows and searches compressed bodies, with the code of verify.html.

import { bodyView, decompress, requestCarriers } from "../../verify/page/body.js";

/** @import { Layer, Valid } from "../../verify/page/report.js" */

/** @typedef {{ parts: Uint8Array<ArrayBuffer>[], encoding: string | undefined, text: string }} Body `text` is its start. */
/** @typedef {{ request?: Body, response?: Body }} Compressed */

/**
 * Returns the bodies of an exchange that can be decompressed.
 * @param {Valid} report
 * @returns {Promise<Compressed>}
 */
export async function findCompressed({ layers, bodies }) {
  // The body of a check layer is an unusable response, and input is the request's.
  const later = layers.slice(1).filter(it => it.step !== "check" && it.step !== "input");
  return { request: await bodyOf(requestCarriers(layers), bodies), response: await bodyOf(later, bodies) };
}

/**
 * @param {Layer[]} layers
 * @param {Valid["bodies"]} bodies
 */
async function bodyOf(layers, bodies) {
  const encoding = layers.flatMap(it => it.fields).find(it => it.name === "content-encoding")?.value;
  // A copy, because a view would keep the memory of the whole module.
  const parts = layers.flatMap(({ body }) => (body && body !== "withheld" ? [bodies.slice(body.start, body.end)] : []));
  const start = await decompress(new Blob(parts), encoding);
  return start ? { parts, encoding, text: new TextDecoder().decode(start) } : undefined;
}

/**
 * Replaces the hexadecimal form of each compressed body in the markup of `cmtp-view`.
 * @param {HTMLElement} article
 * @param {Compressed} compressed
 */
export async function showCompressed(article, compressed) {
  for (const [side, body] of Object.entries(compressed)) {
    const figures = article.querySelectorAll(`.card.${side} figure.body`);
    if (body && figures.length === 1) figures[0].replaceWith(await bodyView(body.parts, { name: `${side}-body.bin`, encoding: body.encoding }));
  }
}
