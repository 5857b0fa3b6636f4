// The command line.

import path from "node:path";
import { parseArgs } from "node:util";

import { Exit, Fatal, describe } from "./failure.js";

/** @import { Address, NetworkOptions } from "./network.js" */
/** @typedef {{ data: string, json: boolean, network: NetworkOptions }} SharedOptions */
/** @typedef {ReturnType<typeof parseServe>} ServeOptions */
/** @typedef {ReturnType<typeof parseKeep>} KeepOptions */

/** @param {string[]} args */
export function parseOptions([command, ...args]) {
  if (command === "serve") return parseServe(args);
  if (command === "keep") return parseKeep(args);
  throw usage(`${command ? `unknown command '${command}'` : "no command"}; use serve or keep, or see --help`);
}

/** @param {string[]} args */
function parseServe(args) {
  const { values, positionals } = parse(args, {
    ...SHARED,
    http: { type: "string" },
    state: { type: "string", multiple: true },
    channel: { type: "string", multiple: true },
    "public-for-ever": { type: "boolean" },
    interval: { type: "string", default: "10" },
  });
  const url = positionals.join(" ") || (process.env.CMTP_URL ?? "");
  const node = /^(cmtp:\/\/(did:key:\w+)@[^/\s]+)\/?$/.exec(url);
  if (!node) throw usage(`invalid node URL '${url}'; pass cmtp://DID@HOST[:PORT], with the DID from \`cmtpd did\``);
  const http = values.http?.replace(/\/+$/, "") ?? "";
  if (!/^https?:\/\/[^@?#]+$/.test(http) || !URL.canParse(http)) {
    throw usage("--http needs the node's HTTP address, without a password, such as http://127.0.0.1:8080");
  }
  const seconds = Number(values.interval);
  if (!(seconds >= 0.1 && seconds <= 3600)) {
    throw usage(`invalid --interval '${values.interval}'; pass 0.1 to 3600 seconds`);
  }
  const cores = [...parseNames("state", values.state), ...parseNames("channel", values.channel)];
  if (cores.length > 0 && !values["public-for-ever"]) {
    throw usage(
      `--${cores[0].type} ${cores[0].name} publishes data that no erasure, deletion or ttl can take back ` +
        "from peers; to accept that, add --public-for-ever",
    );
  }
  const command = /** @type {const} */ ("serve");
  return { command, ...parseShared(values, 4480), url: node[1], did: node[2], http, cores, intervalMs: 1000 * seconds };
}

/** @param {string[]} args */
function parseKeep(args) {
  const { values, positionals } = parse(args, { ...SHARED, "http-listen": { type: "string" } });
  const key = positionals.join(" ");
  if (!/^[0-9a-f]{64}$/i.test(key)) {
    throw usage(`invalid key '${key}'; pass the 64 hexadecimal digits that \`cmtp-mirror serve\` prints`);
  }
  const httpListen = parseAddress("--http-listen", values["http-listen"] ?? "127.0.0.1:4482");
  const command = /** @type {const} */ ("keep");
  return { command, ...parseShared(values, 4481), key: Buffer.from(key, "hex"), httpListen };
}

/**
 * @template {NonNullable<import("node:util").ParseArgsConfig["options"]>} T
 * @param {string[]} args
 * @param {T} options
 */
function parse(args, options) {
  try {
    return parseArgs({ args, options, allowPositionals: true });
  } catch (error) {
    throw usage(`${describe(error).split(". ")[0]}; see --help`);
  }
}

/**
 * @param {{ data?: string, listen?: string, peer?: string[], swarm?: boolean, json?: boolean }} values
 * @param {number} port
 * @returns {SharedOptions}
 */
function parseShared({ data, listen, peer = [], swarm = false, json = false }, port) {
  if (!data) throw usage("--data is missing; name a directory for the copy, such as --data mirror");
  const peers = peer.map((address) => parseAddress("--peer", address));
  const network = { listen: parseAddress("--listen", listen ?? `127.0.0.1:${port}`), peers, swarm };
  return { data: path.resolve(data), json, network };
}

/**
 * @param {"state" | "channel"} type
 * @param {string[]} names
 */
function parseNames(type, names = []) {
  return [...new Set(names)].map((name) => {
    // An opcode or a peer would select something else, such as a change feed with its gaps.
    if (!/^[^\s*?[\]]+$/.test(name) || /^(@|0x[A-Z]|0[A-Z]W?x:)/.test(name)) {
      const example = type === "state" ? "0x001:prices" : "notices";
      throw usage(`invalid --${type} '${name}'; pass a name without opcode, peer or wildcard, such as ${example}`);
    }
    if (type === "channel" && name.split(":")[0] === "audit") {
      throw usage(`--channel ${name} would publish who called what; remove it, because the log is always mirrored`);
    }
    return { type, name };
  });
}

/**
 * @param {string} option
 * @param {string} text
 * @returns {Address}
 */
function parseAddress(option, text) {
  const match = /^(?:\[([^\]]+)\]|([^:\s]+)):(\d{1,5})$/.exec(text);
  if (!match || Number(match[3]) > 65_535) {
    throw usage(`invalid ${option} '${text}'; pass HOST:PORT, such as 127.0.0.1:4480`);
  }
  return { host: match[1] ?? match[2], port: Number(match[3]) };
}

/** @param {string} message */
function usage(message) {
  return new Fatal(Exit.USAGE, message);
}

const SHARED = /** @type {const} */ ({
  data: { type: "string" },
  listen: { type: "string" },
  peer: { type: "string", multiple: true },
  swarm: { type: "boolean" },
  json: { type: "boolean" },
});

export const HELP = `Publish a CMTP node's log, State and channels to Hypercore peers.

Usage: cmtp-mirror serve [URL] --http URL --data DIR [OPTIONS]
       cmtp-mirror keep KEY --data DIR [OPTIONS]

serve follows a node and prints the mirror's key. By default it publishes only the transparency log.
It runs cmtp, which must be on PATH and have an identity.

  URL                    Node, as cmtp://DID@HOST[:PORT] [default: $CMTP_URL]
  --http URL             HTTP address of the node, which serves /log
  --state PREFIX         Also publish the values at and below this key; may be repeated
  --channel NAME         Also publish this channel; may be repeated
  --public-for-ever      Accept that published values and events cannot be erased from peers
  --interval SECONDS     Minimum time between polls of the log, 0.1 to 3600 [default: 10]

keep stores everything that the mirror with this KEY publishes, and passes it on to other peers.

  --http-listen ADDRESS  Address to serve the copy on over HTTP [default: 127.0.0.1:4482]

Options of both:
  --data DIR             Directory of the copy. For serve, it also holds the mirror's secret key
  --listen ADDRESS       TCP address for peers; port 0 picks a free port
                         [default: 127.0.0.1:4480 for serve, 127.0.0.1:4481 for keep]
  --peer ADDRESS         Connect to this peer, and reconnect; may be repeated
  --swarm                Also find peers through Hyperswarm, which contacts public servers
  --json                 Print the key and the addresses as JSON
  -h, --help             Print help

Examples:
  cmtp-mirror serve cmtp://did:key:z6Mk…@127.0.0.1 --http http://127.0.0.1:8080 --data mirror
  cmtp-mirror keep 5f1c… --peer 127.0.0.1:4480 --data copy
  curl -O http://127.0.0.1:4482/log/0/key-list
  cmtp audit verify http://127.0.0.1:4482/log/0 --key-list key-list --pin did:key:z6Mk…

Exit codes: 0 stopped by SIGINT or SIGTERM, 1 unexpected error, 2 usage error,
4 the node failed verification, or its log conflicts with the mirrored copy.`;
