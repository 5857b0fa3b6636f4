// What there is to call at the node, its names, and the answer of one that is read.

import { list, node, read } from "./door.js";
import { facts, make, markup, moment, part, question, quiet, save, table } from "./elements.js";

export async function targets() {
  const listed = (await list("0xI:session:targets")).targets;
  return [
    make("h1", {}, "Targets you may call"),
    quiet("A * matches one element, and ** all remaining ones. You can open reads here; writes are for programs."),
    listed.length
      ? table(["Target", "Does", "Description"], listed.map(it => [lead(it.target), it.does ?? "", it.about ?? ""]), 1_000)
      : make("p", {}, "Nothing. Ask the node's operator for access."),
  ];
}

// Where a target leads on this page: a channel is followed, all else is read.
export function lead(target) {
  const name = make("code", {}, target);
  const [opcode] = target.split(":", 1);
  if (target.includes("*") || opcode.endsWith("W")) return name;
  const place = opcode === "0xE" ? `channels/${encodeURIComponent(target.slice(4))}` : `answers/${encodeURIComponent(target)}`;
  return make("a", { href: `#/${place}` }, name);
}

export async function answer(target) {
  const exchange = await read(target);
  const tree = markup(exchange.html);
  tree.querySelector("dl").after(make("p", {}, save(exchange)));
  return [make("article", {}, tree)];
}

export async function names(wanted) {
  const [found, own, given] = await Promise.all([
    wanted ? part(owned(wanted), whois) : [],
    part(list("0xR:list"), it => registered(it.names)),
    part(list("0xI:session:targets"), it => configured(it.targets)),
  ]);
  return [
    make("h1", {}, "Names"),
    quiet("A name maps to a target for as long as its owner renews it."),
    question("Look up a name", "hello.mcom", "Look it up", wanted, name => { location.hash = `#/names/${encodeURIComponent(name)}`; }),
    ...found,
    make("h2", {}, "Yours"), ...own,
    make("h2", {}, "Configured by the node's operator"), ...given,
  ];
}

// As it is in the DNS: small letters, and xn--… for others.
function ascii(name) {
  const host = URL.canParse(`http://${name}`) ? new URL(`http://${name}`).hostname : "";
  if (!/^[a-z0-9-]+(\.[a-z0-9-]+)+$/.test(host)) throw Error(`${name} is not a valid name: expected dot-separated words, such as hello.mcom.`);
  return host;
}

async function owned(wanted) {
  const name = ascii(wanted);
  return list(`0xR:whois:${name}`).catch(error => {
    if (error.status === 404) return { name };
    throw error;
  });
}

function whois(it) {
  if (!it.target) {
    return [make("p", { id: "found" }, `${it.name} is free. To register it: `, make("code", {}, `cmtp name register cmtp://${node.address}/${it.name} TARGET`))];
  }
  const owner = it.owner === node.you ? `${it.owner} (you)` : it.owner;
  const rows = facts([["Name", it.name], ["Stands for", lead(it.target)], ["Owner", owner], ["Until", moment(it.until)]]);
  rows.id = "found";
  return [rows];
}

function registered(names) {
  if (names.length) {
    return [table(["Name", "Stands for", "Until"], names.map(it => [it.name, lead(it.target), moment(it.until)]), 10_000)];
  }
  return [make("p", {}, "None. To register one: ", make("code", {}, `cmtp name register cmtp://${node.address}/hello.mcom 0xS:echo`))];
}

function configured(targets) {
  const names = targets.filter(it => it.target.startsWith("0xR:") && it.about.startsWith("stands for "));
  return [names.length ? table(["Name", "Description"], names.map(it => [lead(it.target), it.about])) : make("p", {}, "None that you may call.")];
}
