// The targets that the door's identity may call, and the response to a read.

import { callables, read } from "./door.js";
import { card, code, heading, make, part, place, question, quiet, table } from "./elements.js";
import { exchangeView } from "./exchange.js";

export async function targets() {
  const form = readForm("");
  const listed = await part(callables(), all => [all.length > 0
    ? table(["Target", "Action", "Description"], all.map(it => [targetLink(it.target, form), it.does, it.about]), 1_000)
    : quiet("None. Ask the node's operator for access.")]);
  return [
    heading("Targets", "Read any target here. This page does not write."),
    form,
    card("Targets you may call", ...listed, quiet("A * matches one element, and ** all remaining ones. Click a pattern to complete it.")),
  ];
}

/** @param {string[]} parts */
export async function answer([target = ""]) {
  return [readForm(target), ...await part(read(target), it => [exchangeView(it)])];
}

/** @param {string} value */
function readForm(value) {
  return question({ label: "Target", placeholder: "Target, such as 0xS:time", action: "Read", value }, destination);
}

/** A channel is followed, and any other target is read. @param {string} target */
function destination(target) {
  return target.startsWith("0xE:") ? place("channels", target.slice("0xE:".length)) : place("answers", target);
}

/**
 * Links a target to its view. A click on a pattern copies it to `form`, and selects its first run of wildcards.
 * @param {string} target
 * @param {HTMLFormElement} [form]
 */
export function targetLink(target, form) {
  const wildcard = /\*+(:\*+)*/.exec(target), input = form?.querySelector("input");
  if (target.split(":", 1)[0].endsWith("W")) return code(target);
  if (!wildcard) return make("a", { href: destination(target) }, code(target));
  if (!input) return code(target);
  const onclick = () => {
    input.value = target;
    input.focus();
    input.setSelectionRange(wildcard.index, wildcard.index + wildcard[0].length);
  };
  return make("button", { className: "link", type: "button", onclick }, code(target));
}
