// The node, its log, the log's witnesses, and the sessions of the door's identity.

import { ask, node, readJson } from "./door.js";
import { card, code, facts, heading, id, make, moment, one, part, pill, quiet, table } from "./elements.js";

/** @typedef {"good" | "open" | "bad"} State */
/** @typedef {{ name: string, state: State, time?: number }} Witness */
/** @typedef {{ state: State, text: string, name?: string, size: number, witnesses: Witness[] }} Log */
/** @typedef {{ grant: string, begun: number, ends: number }} Session */

/** Has the door check the log, and shows the result on every view. */
export async function checkLog() {
  /** @type {Log} */
  const log = await (await ask("log")).json();
  showHealth(log.state);
  if (log.state === "bad") alarm(log.text);
  return log;
}

/** @param {string | null} text */
export function alarm(text) {
  if (!text) return;
  one("#alarm span").textContent = `${text[0].toUpperCase()}${text.slice(1)}`;
  one("#alarm").hidden = false;
  showHealth("bad");
  document.title = "✗ Do not rely on this node";
}

/** @param {State} state */
function showHealth(state) {
  const textContent = { good: "✓ Log intact", open: "? Log not compared", bad: "✗ Log broken" }[state];
  Object.assign(one("#health"), { textContent, className: `status ${state}` });
}

export function showUnreachable() {
  const textContent = "✗ Node unreachable";
  // A screen reader announces every change.
  if (one("#health").textContent !== textContent) Object.assign(one("#health"), { textContent, className: "status bad" });
}

export async function about() {
  const [log, sessions] = await Promise.all([part(checkLog(), logView), part(readJson("0xI:session:list"), it => [sessionsView(it.grants)])]);
  return [
    heading("Node", "The node records its responses in a public, append-only log, so it can't retract them."),
    card("Connection", facts({ "Address": code(node.address), "Node": id(node.did), "Your identity": id(node.you) })),
    ...log,
    card("Your sessions", ...sessions),
  ];
}

/** @param {Session[]} sessions */
function sessionsView(sessions) {
  if (sessions.length === 0) return quiet("None.");
  return table(["Session", "Started", "Expires"], sessions.map(it => [id(it.grant), moment(it.begun * 1000), moment(it.ends * 1000)]));
}

/** @param {Log} log */
function logView({ state, text, name, size, witnesses }) {
  const verdict = make("p", { className: `note ${state}` }, text);
  if (!name) return [card("Log", verdict)];
  // The members of a cluster cosign too, but they are not independent.
  const memberPrefix = `cmtp/${node.did.replace("did:key:", "")}/member/`;
  return [
    card("Log", verdict, facts({ "Name": id(name), "Checkpoint": `${size.toLocaleString("en")} entries` }), quiet("The door checked the log, not this browser.")),
    card("Witnesses", ...witnessesView(witnesses.filter(it => !it.name.startsWith(memberPrefix)))),
  ];
}

/** @param {Witness[]} witnesses */
function witnessesView(witnesses) {
  if (witnesses.length === 0) {
    return [make("p", { className: "note open" }, "None. You have only the node's word that others see the same log. Its operator can add witnesses.")];
  }
  const texts = { good: "Signed the same checkpoint", bad: "Invalid signature", open: "Not checked: unknown key" };
  return [
    table(["Witness", "Status", "Signed"], witnesses.map(it => [code(it.name), pill(it.state, texts[it.state]), it.time ? moment(it.time * 1000) : ""])),
    quiet("A witness signs a checkpoint only if the log has only grown. A witness that you trust ensures that everyone sees the same log."),
  ];
}
