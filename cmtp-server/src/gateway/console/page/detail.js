// One call with its evidence, as the node renders it for a link to its proof.

import { ApiError, download, request, save } from "./api.js";
import { isAbort, make, message, one, whileBusy } from "./elements.js";
import { UNKNOWN } from "./row.js";
import { address } from "./view.js";

/** @import { Api } from "./api.js" */
/** @import { View } from "./view.js" */

/**
 * @param {Api} api
 * @param {View} view
 * @param {string[]} formats The exports that the node can make.
 * @param {AbortSignal} signal
 */
export async function showCall(api, { call, of: user }, formats, signal) {
  const path = `${api.base}/proofs/${encodeURIComponent(call)}`;
  const button = (/** @type {string} */ label, /** @type {Record<string, string>} */ query, className = "button") => {
    const element = make("button", { type: "button", className }, label);
    element.onclick = () => whileBusy(element, () => downloadFromSigner(path, { user, ...query }));
    return element;
  };
  const show = (/** @type {Node} */ content, /** @type {Node[]} */ ...actions) => {
    one("#call").replaceChildren(make("div", { className: "actions" }, make("a", { href: address({}), className: "back" }, "All calls"), ...actions), content);
    one("#call").scrollTop = 0;
  };
  const absent = (/** @type {(Node | string)[]} */ ...content) => make("p", { className: "absent" }, ...content);
  const proof = button("Download the proof", {}, "button primary");
  if (!api.views.includes("proofs")) return show(absent("You may list calls, but not read their content."));
  show(absent("Loading…"));
  try {
    const response = await request(path, { user }, { signal, accept: "text/html" });
    const exports = make("details", { className: "menu" }, make("summary", { className: "button" }, "Export"),
      make("div", {}, ...EXPORTS.filter(([, format]) => formats.includes(format)).map(([label, format]) => button(label, { format }, "link"))));
    const id = response.headers.get("cmtp-trace");
    const trace = id ? [make("a", { href: `#/trace:${id}`, className: "trace" }, "Calls of this trace")] : [];
    if (!response.headers.get("content-type")?.startsWith("text/html")) {
      response.body?.cancel();
      return show(absent("The node can't show this call, usually because it exceeds 1 MiB. Download it, and check it with cmtp verify. ", ...trace), exports, proof);
    }
    const page = await response.text();
    // The node has escaped all content, and the page's policy allows no inline script.
    const article = make("article", { innerHTML: page.slice(page.indexOf("<article>") + "<article>".length, page.lastIndexOf("</article>")) });
    article.querySelector("h1")?.setAttribute("aria-level", "2");
    if (id) article.querySelector(".meta")?.append(make("div", {}, make("dt", {}, "Related"), make("dd", {}, ...trace)));
    // Callers of the protocol look for the layers first, and those of an HTTP API for the bodies.
    if (!api.general) article.querySelector(".columns")?.before(...article.querySelectorAll(".timeline"));
    if (page.includes('<aside class="banner bad">')) article.prepend(make("p", { className: "note bad" }, "Not proved: the steps break the protocol's rules."));
    if (one("#calls ol").querySelector("[aria-current] .unknown")) article.prepend(make("p", { className: "note open" }, UNKNOWN));
    // The page shows the hash of this file. A later download may have a newer checkpoint.
    const [, name, file] = /download="([^"]*)" href="data:[^,]*,([^"]*)"/.exec(page) ?? [];
    if (file) proof.onclick = () => save(new Blob([Uint8Array.from(atob(file), it => it.charCodeAt(0))]), name);
    show(article, exports, proof);
  } catch (error) {
    if (isAbort(error)) return;
    const isOpen = error instanceof ApiError && error.status === 409;
    if (isOpen) show(absent("This call has not ended, so its proof is not complete."), button("Download the sealed part", { partial: "true" }));
    else show(absent(message(error)));
  }
}

/**
 * Only the node that has signed a call exports it, so this tries until a fleet's balancer picks that one.
 * @param {string} path
 * @param {Record<string, string>} query
 */
async function downloadFromSigner(path, query) {
  for (let left = query.format ? ATTEMPTS : 1; left > 0; left--) {
    try {
      return await download(path, query);
    } catch (error) {
      if (left === 1 || !(error instanceof ApiError && error.message.startsWith("only the node that signed"))) throw error;
    }
  }
}

const ATTEMPTS = 12;
const EXPORTS = [
  ["For a court (ASiC-E)", "asice"],
  ["For cosign (Sigstore bundle)", "sigstore"],
  ["Timestamp", "stamp"],
  ["Proof of inclusion in the log", "tlog-proof"],
];
