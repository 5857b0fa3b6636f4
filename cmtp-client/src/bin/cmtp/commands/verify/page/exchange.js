// Displays the content of a valid proof.

import { bodyView, joinedView } from "./body.js";
import { button, card, count, icon, make, pairs, sentence } from "./elements.js";

/** @import { Child, Tone } from "./elements.js" */
/** @import { Conversation, Layer, Message, Trusted, Valid } from "./report.js" */

/**
 * @param {Valid} report
 * @param {Trusted} trusted
 */
export function exchangeView(report, trusted) {
  return [
    summary(report),
    make("div", "columns", messageView(report, "Request"), messageView(report, "Response")),
    ...(report.conversation ? [conversationView(report.conversation)] : []),
    card("Who signed", make("ul", "signers", ...signers(report, trusted))),
    make("div", "columns", withheldView(report), card("What this does not prove", bullets(report.limits))),
    stepsView(report),
  ];
}

/** @param {Valid} report */
function summary(report) {
  const { http_request: http, layers } = report;
  const origin = layers[0], target = fieldOf(origin, "target");
  const path = http && `${http.api}${http.path}${http.query === null ? "" : `?${http.query}`}`;
  const host = http && fieldOf(origin, "http-host");
  // The peer's key is under "Who signed". The inner opcode is always in its read form.
  const forwarded = target?.match(/^0xP(?<write>W?):\w+:(?<inner>.+)$/s)?.groups;
  const method = http?.method ?? (forwarded && `Forwarded ${forwarded.write ? "write" : "read"}`);
  const tone = report.status >= 400 ? "bad" : report.status === 101 || (report.status >= 200 && report.status < 300) ? "good" : "plain";
  return make("section", "card summary",
    make("h2", "",
      method ? make("span", "method", method) : null,
      make("bdi", "path", path ?? forwarded?.inner ?? target ?? "Target withheld"),
      make("span", `pill ${tone}`, report.status_text),
      report.is_cut && make("span", "pill open", "Stream cut")),
    Boolean(http?.may_hide_query) && make("p", "notice open", "A field of the request is withheld. It could be a query."),
    pairs("facts", [
      report.door
        ? { name: "User", value: make("bdi", "", report.door.user ?? "Withheld") }
        : isRoleWithheld(layers) ? { name: "Caller", value: "Withheld" } : { name: "Caller", value: make("code", "", origin.actor) },
      ...(host ? [{ name: "Host, as the caller sent it", value: make("bdi", "", host) }] : []),
      ...(http ? [{ name: "API", value: http.is_dispatched ? http.api : `${http.api} (no response from it)` }] : []),
      { name: "Received", value: utc(layers[1].time) },
      { name: "Completed", value: utc(layers[layers.length - 1].time) },
      { name: "Node's public log", value: logStatus(report) },
      { name: "Message ID", value: make("code", "", fieldOf(origin, "message-id") ?? "Withheld") },
      { name: "Target", value: make("code", "", target ?? "Withheld") },
    ]));
}

/** @param {Valid} report */
function logStatus({ standing, is_signed }) {
  if (!is_signed && !standing.witnesses) return "Not proved";
  return { logged: `Included as entry ${standing.index}`, promised: "Promised by a receipt", unlogged: "Not logged" }[standing.is];
}

/**
 * @param {Valid} report
 * @param {"Request" | "Response"} side
 */
function messageView(report, side) {
  const isRequest = side === "Request";
  const { headers, runs, whole, is_withheld } = isRequest ? report.request : report.response;
  const saved = { name: `${side.toLowerCase()}-body.bin`, whole: whole && report.bodies.subarray(whole.start, whole.end) };
  const absence = isRequest ? report.is_body_unread && "The node did not read the body" : report.is_body_omitted && "The node omitted the body";
  const described = isRequest ? report.layers.slice(0, 1) : report.layers.filter(it => ["serve", "assemble", "segment"].includes(it.step));
  const hidden = described.reduce((sum, it) => sum + it.withheld_fields, 0);
  const hasMessages = report.conversation !== null && (isRequest || report.conversation.has_response);
  const input = isRequest ? report.input : null;
  const values = isRequest ? [] : report.values;
  const element = card(side,
    !isRequest && typeof report.upstream_note === "string" && make("p", "quiet", sentence(report.upstream_note)),
    isRequest && typeof report.replaced_note === "string" && make("p", "quiet", sentence(report.replaced_note)),
    !isRequest && report.node_error !== null && make("p", "notice open", "The node's error: ", make("bdi", "", report.node_error)),
    hasMessages && make("p", "absent", "The messages are under Conversation."),
    ...(hasMessages ? [] : runs).flatMap(run => [
      run.follows_gap && make("p", "absent open", icon("lock"), "A withheld part comes before this one"),
      run.joined && joinedView(run.joined),
      bodyView(run, saved),
    ]),
    input !== null && make("p", "quiet", `Input: ${input}`),
    values.length > 0 && make("h3", "", "Disclosed values"),
    values.length > 0 && pairs("fields", values),
    is_withheld && make("p", "absent open", icon("lock"), runs.length > 0 ? "Parts of this body are withheld" : "Body withheld"),
    !is_withheld && !hasMessages && input === null && runs.length === 0 && make("p", "absent", absence || "No body"),
    headers.length + hidden > 0 && make("h3", "", report.http_request ? "Headers" : "Fields", hidden > 0 && make("span", "pill open", `${count(hidden, "field")} withheld`)),
    pairs("fields", headers.slice(0, ROWS_MAX)),
    headers.length > ROWS_MAX && make("p", "notice open", `${count(headers.length - ROWS_MAX, "more header")} are under Steps.`));
  element.id = side.toLowerCase();
  return element;
}

/** @param {Conversation} conversation */
function conversationView({ count: total, first, omitted, last, notes }) {
  const row = (/** @type {Message} */ { from, time, label, preview }) =>
    make("div", `message from-${from}`, make("small", "quiet", `${from} · ${label} · ${utc(time)}`), make("code", "", preview));
  const element = card(`Conversation: ${total}`,
    ...first.map(row),
    omitted !== null && make("p", "absent", omitted),
    ...last.map(row),
    ...notes.map(it => make("p", "notice open", sentence(it))));
  element.id = "conversation";
  return element;
}

/**
 * @param {Valid} report
 * @param {Trusted} trusted
 */
function signers(report, trusted) {
  const { layers, forwarding } = report;
  const node = report.is_signed
    ? signer("Node", { tone: "good", state: "Signed", did: trusted.node, note: "The DID that you entered. Its signature covers the request and the response." })
    : report.deviation !== null
      ? signer("Node", { tone: "open", state: "Not proved", did: null, note: `The steps break the protocol's rules: ${report.deviation}` })
      : report.declared_stolen !== null
        ? signer("Node", { tone: "open", state: "Key declared stolen", did: trusted.node, note: "The DID that you entered. The node has declared the key of this signature stolen." })
        : signer("Node", { tone: "open", state: "Not proved", did: null, note: "Nothing ties this file to the DID that you entered." });
  const services = new Set(layers.filter(it => it.grade === "signed by service").map(it => it.actor));
  const isUnsigned = services.size === 0 && layers.some(it => it.step === "dispatch");
  return [
    node,
    forwarding && forwarding.evidence !== "served" && peerSigner(report, trusted),
    forwarding?.evidence === "served" && signer("Forwarder", {
      tone: "plain", state: "Not checked", did: forwarding.forwarder, note: "This is the serving node's own copy. It names this node as the sender.",
    }),
    callerSigner(report),
    ...[...services].slice(0, ROWS_MAX).map(did => signer("Service", { tone: "signed", state: "Signed", did, note: "This key signed its steps." })),
    isUnsigned && signer("Service", { tone: "plain", state: "Unsigned", did: null, note: "Only the node that called the service attests its response." }),
  ];
}

/**
 * [DOR-30] Only the admit layer says whose key signed the request.
 * @param {Layer[]} layers
 */
function isRoleWithheld(layers) {
  return layers[1]?.withheld === true;
}

/** @param {Valid} report */
function callerSigner({ layers, door }) {
  const [origin] = layers, did = origin.actor;
  if (isRoleWithheld(layers)) {
    return signer("Sender", { tone: "open", state: "Role withheld", did, note: "This key may be that of a caller, of a proxy, or of the node itself." });
  }
  if (door?.attribution) {
    return signer("Caller", { tone: "plain", state: "Unsigned", did: null, note: `The request was ${door.attribution}.` });
  }
  if (door) {
    const user = door.user === null ? "a user whose name is withheld" : `the user ${door.user}`;
    return door.is_in_node
      ? signer("Caller", { tone: "plain", state: "Unsigned", did: null, note: `Only the node attests that ${user} sent the request.` })
      : signer("Door", { tone: "signed", state: "Signed", did, note: `This proxy signed the request for ${user}. The user signed nothing.` });
  }
  return origin.grade.startsWith("signed")
    ? signer("Caller", { tone: "signed", state: "Signed", did, note: "The holder of this key signed exactly this request." })
    : signer("Caller", { tone: "plain", state: "Unsigned", did, note: "Only the node attests that this caller sent the request." });
}

/**
 * @param {Valid} report
 * @param {Trusted} trusted
 */
function peerSigner(report, trusted) {
  const { forwarding, peer_missing } = report;
  const did = forwarding?.peer ?? null;
  if (forwarding?.evidence !== "sealed") {
    const note = `${PEER_FAULTS[forwarding?.evidence ?? ""] ?? ""} The response is only the forwarding node's claim.`;
    return signer("Peer", { tone: "open", state: "Not proved", did, note });
  }
  const status = hasForwarderPart(report) ? " The rest is only the forwarding node's claim." : "";
  if (!trusted.peer) {
    return signer("Peer", { tone: "open", state: "Not checked", did, note: `The file names this peer, and it signed its part. Get the peer's DID from its operator and enter it.${status}` });
  }
  return peer_missing === null
    ? signer("Peer", { tone: "good", state: "Signed", did, note: `The DID that you entered. It served the request and signed its part.${status}` })
    : signer("Peer", { tone: "open", state: "Another peer", did, note: "This is not the DID that you entered." });
}

/**
 * Returns whether a status or a part of the body follows the layers that the peer sealed.
 * @param {Valid} report
 */
export function hasForwarderPart({ forwarding, layers }) {
  const hasData = (/** @type {Layer} */ { body }) => body === "withheld" || (body !== null && body > 0);
  return forwarding?.evidence === "sealed" && layers.slice(forwarding.vouched_end).some(it => it.status !== 0 || hasData(it));
}

/**
 * @param {string} role
 * @param {{ tone: Tone | "signed", state: string, did: string | null, note: string }} facts
 */
function signer(role, { tone, state, did, note }) {
  return make("li", "", make("b", "", role), make("div", "", did && make("code", "", did), make("p", "quiet", note)), make("span", `pill ${tone}`, state));
}

/**
 * Lists the parts of the exchange that the file has only as hashes.
 * @param {Valid} report
 */
function withheldParts({ layers }) {
  return layers.flatMap((layer, number) => {
    const name = number === 0 ? "the request" : layer.step === "serve" ? "the response" : `step ${number} (${layer.step})`;
    return [
      ...(layer.withheld ? [`All of ${name}`] : []),
      ...(layer.body === "withheld" ? [`The body of ${name}`] : []),
      ...(layer.withheld_fields > 0 ? [`${count(layer.withheld_fields, "field")} of ${name}`] : []),
    ];
  });
}

/** @param {Valid} report */
function withheldView(report) {
  const parts = withheldParts(report);
  const secrets = Object.entries(report.secret_headers).filter(([, names]) => names.length > 0);
  const complete = report.is_body_unread ? "The request's body is missing, because the node did not read it." : "Nothing was removed from this copy.";
  const element = card("What was withheld",
    make("p", "quiet", parts.length > 0 ? "This copy has only the hashes of these parts:" : complete),
    bullets(parts.length > ROWS_MAX ? [...parts.slice(0, ROWS_MAX), count(parts.length - ROWS_MAX, "more part")] : parts),
    secrets.length > 0 && make("p", "quiet", "These secret headers were sent, but a proof never has their values:"),
    bullets(secrets.map(([side, names]) => make("span", "", make("code", "", names.join(", ")), ` in the ${side}`))));
  element.id = "withheld";
  return element;
}

/** @param {Valid} report */
function stepsView(report) {
  const list = make("div", "steps");
  const showMore = () => {
    const start = list.childElementCount;
    list.append(...report.layers.slice(start, start + ROWS_MAX).map((layer, index) => stepView(layer, start + index)));
    more.hidden = list.childElementCount === report.layers.length;
  };
  const more = button("Show more steps", showMore);
  showMore();
  return card("Steps", list, more, pairs("facts digest", [{ name: "SHA-256 of the file", value: make("code", "", report.sha256) }]));
}

/**
 * @param {Layer} layer
 * @param {number} number
 */
function stepView(layer, number) {
  const title = STEP_TITLES[layer.step] ?? "Another step";
  const notes = [layer.step, ...(layer.status === 0 ? [] : [`status ${layer.status}`]), ...(layer.withheld ? ["withheld"] : [])];
  return make("details", "",
    make("summary", "",
      make("span", "number", String(number)),
      make("span", "title", title, make("code", "quiet", notes.join(" · "))),
      make("span", "grade quiet", layer.grade)),
    // A field's name has no capital letter, so it can't pose as one of these.
    pairs("fields", [{ name: "Actor", value: layer.actor }, { name: "Time", value: utc(layer.time) }, { name: "Hash", value: layer.hash }, ...layer.fields]));
}

/** @param {Child[]} items */
function bullets(items) {
  return items.length > 0 && make("ul", "bullets", ...items.map(it => make("li", "", it)));
}

/**
 * @param {Layer} layer
 * @param {string} name
 */
function fieldOf(layer, name) {
  return layer.fields.find(it => it.name === name)?.value;
}

/** @param {string} time */
function utc(time) {
  return time.replace(/T(.{12})\d*Z$/, " $1 UTC");
}

/** @type {Record<string, string | undefined>} */
const PEER_FAULTS = {
  "revoked": "The peer has revoked the key of its signature.",
  "no response": "The file has no response of the peer.",
  "withheld": "The peer's signature is withheld.",
  "not sent": "The request was not sent to the peer.",
};
/** @type {Record<string, string | undefined>} */
const STEP_TITLES = {
  origin: "Request",
  admit: "Access check",
  resolve: "Name lookup",
  forward: "Forwarding to the peer",
  dispatch: "Call to the service",
  input: "Piece of the caller's input",
  serve: "Response",
  assemble: "Combined response",
  segment: "Part of the response",
  commit: "Record of the write",
  publish: "Publication of the event",
  check: "Check of the peer's response",
};
/** Rows that a list shows at once. A stream can have thousands of layers. */
const ROWS_MAX = 50;
