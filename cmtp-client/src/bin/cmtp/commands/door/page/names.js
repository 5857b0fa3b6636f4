// The node's names.

import { callables, DoorError, node, readJson } from "./door.js";
import { card, code, facts, heading, id, make, moment, part, place, question, quiet, table } from "./elements.js";
import { targetLink } from "./targets.js";

/** @import { Callable } from "./door.js" */
/** @typedef {{ name: string, target: string, owner: string, until: string }} Name */

/** @param {string[]} parts */
export async function names([wanted = ""]) {
  const [found, own, given] = await Promise.all([
    wanted ? part(lookUp(wanted), it => [it]) : [],
    part(readJson("0xR:list"), it => [registered(it.names)]),
    part(callables(), it => [configured(it)]),
  ]);
  return [
    heading("Names", "A name maps to a target for as long as its owner renews it."),
    question({ label: "Name", placeholder: "Name, such as hello.mcom", action: "Look up", value: wanted }, name => place("names", name)),
    ...found,
    card("Yours", ...own),
    card("Configured by the node's operator", ...given),
  ];
}

/** @param {string} wanted */
async function lookUp(wanted) {
  // As in the DNS: lower case, and Punycode for other letters.
  const name = URL.canParse(`http://${wanted}`) ? new URL(`http://${wanted}`).hostname : "";
  if (!/^[a-z0-9-]+(\.[a-z0-9-]+)+$/.test(name)) throw Error(`${wanted} is not a valid name: expected dot-separated words, such as hello.mcom.`);
  /** @type {Name | null} */
  const found = await readJson(`0xR:whois:${name}`).catch(error => {
    if (error instanceof DoorError && error.status === 404) return null;
    throw error;
  });
  const content = found?.target
    ? facts({ Target: targetLink(found.target), Owner: id(found.owner), Expires: moment(found.until) })
    : make("p", {}, `${name} is free. To register it: `, code(`cmtp name register cmtp://${node.address}/${name} TARGET`));
  return Object.assign(card(name, content), { id: "found" });
}

/** @param {Name[]} own */
function registered(own) {
  return own.length > 0
    ? table(["Name", "Target", "Expires"], own.map(it => [it.name, targetLink(it.target), moment(it.until)]), 10_000)
    : quiet("None. To register one: ", code(`cmtp name register cmtp://${node.address}/hello.mcom 0xS:echo`));
}

/** @param {Callable[]} targets */
function configured(targets) {
  // The prefix is `about-name` in cmtp-spec/registry/binding.toml.
  const given = targets.filter(it => it.target.startsWith("0xR:") && it.about.startsWith("stands for "));
  return given.length > 0 ? table(["Name", "Description"], given.map(it => [targetLink(it.target), it.about])) : quiet("None that you may call.");
}
