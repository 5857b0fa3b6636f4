// One call with its evidence, as the node renders it.

import { ApiError, download, request, save } from "./api.js";
import { isAbort, make, message, one, sentence, whileBusy } from "./elements.js";
import { MASKED } from "./notes.js";
import { address } from "./view.js";

/** @import { Api } from "./api.js" */
/** @import { View } from "./view.js" */
/**
 * @typedef {object} Detail
 * @property {string | null} article
 * @property {string} matches
 * @property {string[]} words
 * @property {boolean} is_open
 * @property {boolean} masked
 * @property {string | null} [fault]
 * @property {string} [note]
 * @property {InnerCalls | null} [inner_calls]
 * @property {{ name: string, base64: string } | null} [file] The proof whose hash the article shows.
 */

/**
 * @typedef {object} InnerCalls
 * @property {string} summary
 * @property {string | null} fault
 * @property {TreeRow[]} calls The call, and then each inner call after its parent.
 */
/**
 * @typedef {object} TreeRow
 * @property {number} depth
 * @property {string} state
 * @property {number | null} first_entry
 * @property {string | null} id
 * @property {string | null} api
 * @property {string | null} request
 * @property {number | null} status
 * @property {string | null} user
 */

/**
 * @param {Api} api
 * @param {View} view
 * @param {string[]} formats The exports that the node can make.
 * @param {AbortSignal} signal
 */
export async function showCall(api, { call, of: user, filters }, formats, signal) {
  const path = `${api.base}/proofs/${encodeURIComponent(call)}`;
  const button = (/** @type {string} */ label, /** @type {Record<string, string>} */ query, className = "button") => {
    const element = make("button", { type: "button", className }, label);
    element.onclick = () => whileBusy(element, () => downloadFromSigner(path, { user, ...query }));
    return element;
  };
  const show = (/** @type {Node} */ content, /** @type {Node[]} */ ...actions) => {
    one("#call").replaceChildren(make("div", { className: "actions" }, make("a", { href: address({}), className: "back" }, "All calls"), ...actions), content);
    one("#call").scrollTop = 0;
    for (const body of one("#call").querySelectorAll(".body > :is(pre, .fields)")) {
      const mark = body.querySelector("mark");
      if (mark) body.scrollTop = mark.getBoundingClientRect().top - body.getBoundingClientRect().top - body.clientHeight / 2;
    }
  };
  const absent = (/** @type {string} */ text) => make("p", { className: "absent" }, text);
  const sealedPart = button("Download the sealed part", { partial: "true" });
  if (!api.views.includes("proofs")) return show(absent("You may list calls, but not read their content."));
  show(absent("Loading…"));
  try {
    const response = await request(path, { user, format: "page", search: filters.text }, { signal });
    /** @type {Detail} */
    const detail = await response.json();
    const article = articleOf(detail, api, response.headers.get("cmtp-trace"));
    if (detail.inner_calls) article.querySelector("header")?.after(treeOf(detail.inner_calls, call));
    if (detail.is_open) return show(article, sealedPart);
    for (const body of ["request", "response"]) {
      const card = article.querySelector(`.${body}:has(.body):not(:has(.absent.open))`);
      card?.querySelector("h2")?.after(button("Save body", { body }, "link save"));
      for (const part of card?.querySelectorAll("[data-part]") ?? []) {
        part.querySelector("figcaption")?.prepend(button("Save", { body, part: part.getAttribute("data-part") ?? "" }, "link save"));
      }
    }
    const proof = button("Download the proof", {}, "button primary");
    const { file } = detail;
    if (file) proof.onclick = () => whileBusy(proof, async () => {
      // The node must still give out the proof. Its file may have a newer checkpoint than the one whose hash is shown.
      await (await request(path, { user })).blob();
      save(new Blob([Uint8Array.from(atob(file.base64), it => it.charCodeAt(0))]), file.name);
    });
    const exports = make("details", { className: "menu" }, make("summary", { className: "button" }, "Export"),
      make("div", {}, ...EXPORTS.filter(([, format]) => formats.includes(format)).map(([label, format]) => button(label, { format }, "link"))));
    show(article, exports, proof);
  } catch (error) {
    if (isAbort(error)) return;
    if (error instanceof ApiError && error.status === 409) show(absent("This call has not ended, so its proof is not complete."), sealedPart);
    else show(absent(message(error)));
  }
}

/**
 * @param {Detail} detail
 * @param {Api} api
 * @param {string | null} trace
 */
function articleOf(detail, api, trace) {
  // The node has escaped all content, and the page's policy allows no inline script.
  const article = make("article", { innerHTML: detail.article ?? "" });
  article.querySelector("h1")?.setAttribute("aria-level", "2");
  markWords(article, detail.words);
  if (trace) {
    const related = make("div", {}, make("dt", {}, "Related"), make("dd", {}, make("a", { href: `#/trace:${trace}`, className: "trace" }, "Calls of this trace")));
    (article.querySelector(".meta") ?? article.querySelector("header")?.appendChild(make("dl", { className: "meta" })))?.append(related);
  }
  article.querySelector(".columns")?.insertAdjacentHTML("beforebegin", detail.matches);
  // An excerpt is needless if the body shows the same match. A conversation is too long to look through.
  for (const excerpt of article.querySelectorAll(".matches [data-body]")) {
    const word = excerpt.querySelector("mark")?.textContent?.toLowerCase();
    const marks = [...article.querySelectorAll(`.${excerpt.getAttribute("data-body")} .body mark:not(details *)`)];
    if (marks.some(it => it.textContent?.toLowerCase() === word)) excerpt.remove();
  }
  article.querySelector(".matches:not(:has(mark))")?.remove();
  // Callers of the protocol look for the layers first, and those of an HTTP API for the bodies.
  if (!api.general) article.querySelector(".columns")?.before(...article.querySelectorAll(".timeline"));
  if (detail.masked) article.querySelector(".columns")?.before(make("p", { className: "note plain" }, sentence(MASKED)));
  if (detail.note) article.prepend(make("p", { className: "note open" }, detail.note));
  if (detail.fault) article.prepend(make("p", { className: "note bad" }, detail.fault));
  return article;
}

/**
 * @param {InnerCalls} tree
 * @param {string} name The name of the call, which in a fleet ends with its node.
 */
function treeOf({ summary, fault, calls }, name) {
  const node = name.split(".").slice(2);
  const line = (/** @type {TreeRow} */ { depth, state, first_entry, id, api, request, status, user }) => {
    const call = [id, first_entry, ...node].join(".");
    const href = `#/${api}?${new URLSearchParams({ call, of: user ?? "" })}`;
    const item = request === null
      ? make("li", { className: "absent" }, state.replace("-", " "))
      : make("li", {}, make("a", { href }, make("bdi", {}, request)), ` ${status || "open"} · ${user}${state === "confirmed" ? "" : ` · ${state}`}`);
    item.style.marginLeft = `${1.5 * (depth - 1)}em`;
    return item;
  };
  const inner = calls.slice(1);
  return make("section", { className: "card inner-calls" }, make("h2", {}, summary),
    ...(fault ? [make("p", { className: "note bad" }, sentence(fault))] : []),
    ...(inner.some(it => it.state !== "not-shown") ? [make("ul", {}, ...inner.map(line))] : []));
}

/**
 * Marks the words of the search in the path, the headers and the bodies.
 * @param {HTMLElement} article
 * @param {string[]} words
 */
function markWords(article, words) {
  if (words.length === 0) return;
  const pattern = new RegExp(`(${words.toSorted((left, right) => right.length - left.length).map(it => it.replace(/[\\^$.*+?()[\]{}|/]/g, "\\$&")).join("|")})`, "iu");
  const texts = [...article.querySelectorAll("h1 bdi, :is(.request, .response, .conversation) :is(code, code *, dt, dd)")]
    .flatMap(element => [...element.childNodes].filter(it => it instanceof Text));
  let left = MARKS_MAX;
  for (const text of texts) {
    const pieces = text.data.split(pattern);
    left -= pieces.length >> 1;
    if (left < 0) return;
    if (pieces.length > 1) text.replaceWith(...pieces.map((piece, at) => (at % 2 ? make("mark", {}, piece) : piece)));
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

const MARKS_MAX = 2000;
const ATTEMPTS = 12;
const EXPORTS = [
  ["For a court (ASiC-E)", "asice"],
  ["For cosign (Sigstore bundle)", "sigstore"],
  ["Timestamp", "stamp"],
  ["Proof of inclusion in the log", "tlog-proof"],
];
