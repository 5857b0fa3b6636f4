// Logs in, orders from the sample shop, and follows the channel `orders`. The file node.txt has the node's URL.

// @ts-expect-error The package is copied next to the page.
import * as cmtp from "./cmtp/web.js";

/** @type {typeof import("../../sdk/node/lib/index.js")} */
const { connect, CmtpError, OutcomeUnknown } = cmtp;
/** @typedef {Awaited<ReturnType<typeof connect>>} Node */

const ROWS_MAX = 20;

async function logIn() {
  element("login").hidden = true;
  show("account", "Logging in…");
  try {
    const file = await fetch("node.txt", { cache: "no-store" });
    if (!file.ok) throw Error(`node.txt got status ${file.status}; save the node's URL in that file`);
    // The first visit creates a key and a session. Later visits reuse both.
    const node = await connect((await file.text()).trim(), { login: true });
    show("account", "You are logged in. Your key stays in this browser.");
    element("caller").textContent = node.caller;
    element("node").textContent = node.did;
    element("identities").hidden = false;
    element("send").removeAttribute("disabled");
    element("order").onsubmit = (event) => {
      event.preventDefault();
      order(node);
    };
    element("follow").onclick = () => follow(node);
    follow(node);
  } catch (error) {
    showError("account", "You are not logged in.", error);
    element("login").hidden = false;
  }
}

/** @param {Node} node */
async function order(node) {
  // Unlike `disabled`, this leaves the keyboard's focus on the button.
  const button = element("send");
  if (button.ariaDisabled === "true") return;
  button.ariaDisabled = "true";
  const qty = Number(valueOf("qty"));
  const note = valueOf("note");
  const boxes = qty === 1 ? "1 box" : `${qty} boxes`;
  show("order", "Ordering…");
  offerProof(undefined);
  try {
    const answer = await node.call("shop/orders/create", JSON.stringify({ qty, note }));
    show("order", `The shop has accepted your order of ${boxes}.`);
    element("order-status").className = "accepted";
    offerProof(answer.proof);
    await node.publish("orders", note ? `${boxes}: ${note}` : boxes).catch((error) => {
      element("order-error").replaceChildren(...describe("Your order may be missing from the list.", error));
    });
  } catch (error) {
    const isUnknown = error instanceof OutcomeUnknown;
    showError("order", isUnknown ? "The shop may have your order. Check before you order again." : "The order failed.", error);
    // A rejection is signed too.
    if (error instanceof CmtpError) offerProof(error.proof);
  } finally {
    button.ariaDisabled = null;
  }
}

/** @param {Node} node */
async function follow(node) {
  const list = element("feed");
  element("follow").hidden = true;
  show("feed", "Subscribing…");
  try {
    // The subscription resumes by itself after an outage, without a gap.
    const feed = await node.subscribe("orders", { start: "first" }).ready();
    show("feed", "New orders appear here.");
    list.replaceChildren();
    for await (const event of feed) {
      const row = create("li", "");
      row.value = Number(event.sequence);
      row.append(create("span", new TextDecoder().decode(event.data)), create("time", event.time?.toLocaleTimeString() ?? ""));
      list.prepend(row);
      list.children[ROWS_MAX]?.remove();
    }
  } catch (error) {
    showError("feed", "The list is not up to date.", error);
    element("follow").hidden = false;
  }
}

/** @param {Uint8Array | undefined} proof */
function offerProof(proof) {
  const link = /** @type {HTMLAnchorElement} */ (element("proof"));
  URL.revokeObjectURL(link.href);
  link.hidden = !proof;
  if (proof) link.href = URL.createObjectURL(new Blob([proof.slice()]));
}

/**
 * Sets a section's status, and clears its error.
 * @param {string} section
 * @param {string} status
 */
function show(section, status) {
  Object.assign(element(`${section}-status`), { textContent: status, className: "quiet" });
  element(`${section}-error`).replaceChildren();
}

/**
 * @param {string} section
 * @param {string} title
 * @param {unknown} error
 */
function showError(section, title, error) {
  show(section, "");
  element(`${section}-error`).replaceChildren(...describe(title, error));
}

/**
 * @param {string} title
 * @param {unknown} error
 */
function describe(title, error) {
  const lines = [create("strong", title), create("p", error instanceof Error ? error.message : String(error))];
  if (error instanceof CmtpError && error.status === 403) lines.push(create("p", "Ask the shop's operator to permit your identity."));
  return lines;
}

/**
 * Creates an element with text, which is never parsed as HTML.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {string} textContent
 */
function create(tag, textContent) {
  return Object.assign(document.createElement(tag), { textContent });
}

/** @param {string} id */
function element(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/** @param {string} id */
function valueOf(id) {
  return /** @type {HTMLInputElement} */ (element(id)).value;
}

element("login").onclick = logIn;
logIn();
