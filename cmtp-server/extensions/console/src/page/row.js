// One call in the list.

import { duration, make } from "./elements.js";
import { describeLook } from "./looks.js";
import { OTHER, address, currentView, isLooks } from "./view.js";

/** @import { Call } from "./api.js" */

/** @param {Call} call */
export function row(call) {
  // The journal records whose call was opened. A login may have several accounts.
  const href = address({ call: call.name, of: call.user?.split(" ")[0] ?? "", to: call.api });
  const isLook = isLooks(currentView().api);
  const { verb, object: path, viewer: user } = isLook ? describeLook(call, nameOf) : describeCall(call);
  const item = make("li", {}, make("a", { href },
    isLook ? permission(call) : status(call),
    make("span", { className: "line", title: path }, ...(verb ? [make("b", {}, verb), " "] : []), make("bdi", {}, path)),
    make("bdi", { className: "user", title: user }, user),
    make("span", { className: "took" }, call.duration_ms === null ? "" : duration(call.duration_ms)),
    make("time", { dateTime: call.time }, call.time.slice(11, 19)),
  ));
  item.dataset.name = call.name;
  item.dataset.time = call.time;
  return item;
}

/**
 * Returns whether one row's call is earlier than another's: by time, then by node, and then by entry.
 * @param {HTMLElement} left
 * @param {HTMLElement} right
 */
export function precedes(left, right) {
  const key = (/** @type {HTMLElement} */ { dataset: { time, name = "" } }) => {
    const [, entry, node = ""] = name.split(".");
    return `${time} ${node.padStart(10, "0")} ${entry.padStart(20, "0")}`;
  };
  return key(left) < key(right);
}

/** Returns a user's id as people would write it. @param {string} user */
export function nameOf(user) {
  return readable(user).replaceAll("%20", " ");
}

/** Returns the method and the path, or only a target, whose opcode says enough. @param {Call} call */
function describeCall({ method, path, api = "", user, caller, member }) {
  // The filter takes a caller's DID, so the row keeps it.
  const viewer = member ? `${member} (${caller})` : nameOf(user ?? caller ?? "");
  return path.startsWith("0x") ? { verb: "", object: path, viewer } : { verb: method, object: (api === OTHER ? "" : api) + readable(path), viewer };
}

/** The status of a look is only the decision of the policies. The node may then have found nothing. @param {Call} call */
function permission(call) {
  const [tone, text] = call.status === 204 ? ["plain", "Request"] : call.status === 403 ? ["open", "Denied"] : [];
  return text ? make("span", { className: "result" }, make("span", { className: `status ${tone}` }, text)) : status(call);
}

/** @param {Call} call */
function status({ status, outcome }) {
  // A write that began well has an unknown outcome only if its stream was cut.
  const isCut = outcome === "cut" || (outcome === "outcome-unknown" && status !== null && status < 400);
  const tone = outcome === "open" || status === null ? "plain" : status >= 500 ? "bad" : status >= 400 || isCut ? "open" : "good";
  if (outcome === "outcome-unknown" && tone === "bad") return make("span", { className: "result", title: "The API may have carried out this request." }, make("span", { className: "status bad" }, `${status} unsure`));
  const text = outcome === "open" ? "Open" : `${status ?? ""}${isCut ? " cut" : ""}`;
  return make("span", { className: "result" }, make("span", { className: `status ${tone}` }, text));
}

/** Decodes escaped letters, but no character that could hide or reorder text. @param {string} path */
function readable(path) {
  return path.replace(/(%[89a-f][0-9a-f])+/gi, escaped => {
    try {
      return /^[\p{L}\p{N}]+$/u.test(decodeURIComponent(escaped)) ? decodeURIComponent(escaped) : escaped;
    } catch {
      return escaped;
    }
  });
}
