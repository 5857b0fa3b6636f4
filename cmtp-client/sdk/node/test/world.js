// Real nodes and servers for the tests, and a project in which the package is installed.
//
// CMTP_BIN has cmtp, cmtpd and libcmtp_node.so. NODE_PATH has express and openai.
// With CMTP_NODE_PACKAGE, the tests use that installed package instead of assembling one.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import os from "node:os";
import path from "node:path";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath, pathToFileURL } from "node:url";

const { CMTP_BIN, CMTP_NODE_PACKAGE, CMTP_TRANSPORT, NODE_PATH, PATH } = process.env;
assert(CMTP_BIN && NODE_PATH, "set CMTP_BIN and NODE_PATH, or use tests/run");
for (const name of Object.keys(process.env).filter((it) => it.startsWith("CMTP"))) delete process.env[name];
const isTunneled = CMTP_TRANSPORT === "tcp";
if (isTunneled) process.env.CMTP_TRANSPORT = CMTP_TRANSPORT;

const project = fs.mkdtempSync(path.join(os.tmpdir(), "cmtp-node-"));
const [processes, cleanups] = [[], []];
process.env.CMTP_HOME = local("home");
process.on("exit", () => {
  for (const running of processes) running.child.kill("SIGKILL");
  fs.rmSync(project, { recursive: true, maxRetries: 5 });
});
after(() => Promise.all([...cleanups.map((cleanup) => cleanup()), ...processes.map((it) => it.kill())]));

/** Returns the path of a file in the project. */
export function local(name) {
  return path.join(project, name);
}

/** Returns the path of a file in the repository. */
export function source(name) {
  return fileURLToPath(new URL(`../../../../${name}`, import.meta.url));
}

export function vectors(name, type) {
  const { testGroups } = JSON.parse(fs.readFileSync(source(`cmtp-spec/vectors/${name}.json`)));
  return testGroups.filter((group) => group.type === type).flatMap(({ tests, ...group }) => tests.map((it) => ({ ...group, ...it })));
}

/** Installs the package, with or without a native library that loads. Returns a function that imports as a user does. */
export async function install({ isNative = true } = {}) {
  const folder = local("node_modules/cmtp");
  if (CMTP_NODE_PACKAGE) fs.cpSync(CMTP_NODE_PACKAGE, folder, { recursive: true, dereference: true });
  else execFileSync(source("cmtp-client/sdk/node/assemble"), [isNative ? path.join(CMTP_BIN, "libcmtp_node.so") : "/dev/null", folder]);
  if (!isNative) fs.rmSync(path.join(folder, "lib/cmtp.node"));
  for (const name of ["express", "openai"]) fs.symlinkSync(path.join(NODE_PATH, name), local(`node_modules/${name}`));
  fs.writeFileSync(local("load.mjs"), "export default (name) => import(name);");
  return (await import(pathToFileURL(local("load.mjs")))).default;
}

/** Starts `cmtp`, `cmtpd` or a program given by its path. */
export function start(program, args, env = {}) {
  const options = { cwd: project, env: { PATH, HOME: project, CMTP_HOME: local("home"), ...env } };
  const started = new Process(spawn(path.resolve(CMTP_BIN, program), args, options));
  processes.push(started);
  return started;
}

/** Runs a program that must succeed, and returns its output. */
export async function run(program, args, env) {
  const running = start(program, args, env);
  assert.equal(await running.exited, 0, `${program} ${args.join(" ")}: ${running.stderr}`);
  return running.stdout.trim();
}

/** Runs a module in a process of its own, which must end by itself and without a warning. */
export async function script(code, env) {
  const running = start(process.execPath, ["--input-type=module", "--eval", code], env);
  assert.deepEqual([await running.exited, running.stderr], [0, ""], code);
  return running.stdout.trim();
}

/** Creates an identity, and returns its DID. */
export async function identity(home = "home") {
  const env = { CMTP_HOME: local(home) };
  await run("cmtp", ["id", "new", "--no-passphrase"], env);
  return run("cmtp", ["id", "show"], env);
}

/** Starts an HTTP server, and returns its URL. */
export async function serve(handler) {
  // Without a timeout for idle connections, no request can coincide with a close.
  const server = http.createServer({ keepAliveTimeout: 0 }, handler).listen(0, "127.0.0.1");
  await once(server, "listening");
  cleanups.push(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}

async function freeAddress() {
  const server = http.createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  await once(server.close(), "close");
  return `127.0.0.1:${port}`;
}

/** A `cmtpd serve` whose policies permit everything but `0xS:forbidden`. */
export class Server {
  constructor(name, config = "") {
    this.name = name;
    const write = ["0xS:**", "0xE:**", "0xR:**", "0xA:**", "0xA:code:**", "0xP:**"];
    fs.mkdirSync(local(`${name}-policies`));
    fs.writeFileSync(local(`${name}-policies/all.cedar`), POLICIES);
    this.config = `[policy]\nfolder = "${name}-policies"\n[session]\nwrite = ${JSON.stringify(write)}\n${config}`;
    fs.writeFileSync(local(`${name}.toml`), this.config);
  }

  async start(listen = "127.0.0.1:0", args = []) {
    if (isTunneled && !this.config.includes("[https]")) {
      if (listen.endsWith(":0")) listen = await freeAddress();
      fs.writeFileSync(local(`${this.name}.toml`), `${this.config}\n[https]\nlisten = "${listen}"\nplain = true\ntunnel = true\n`);
    }
    this.process = start("cmtpd", ["serve", "--data", this.name, "--config", `${this.name}.toml`, "--listen", listen, ...args]);
    [, this.address, this.did] = await this.process.says(/listens on (\S+) as (did:key:\w+)/);
    this.url = `cmtp://${this.did}@${this.address}`;
    return this;
  }

  cmtpd(...args) {
    return run("cmtpd", [...args, "--data", this.name]);
  }
}

class Process {
  stdout = "";
  stderr = "";
  hasExited = false;

  constructor(child) {
    this.child = child;
    child.stdin.end();
    for (const name of ["stdout", "stderr"]) child[name].setEncoding("utf8").on("data", (part) => (this[name] += part));
    this.exited = once(child, "close").then(([code, signal]) => code ?? signal).finally(() => (this.hasExited = true));
  }

  async says(pattern) {
    const find = () => pattern.exec(this.stdout) ?? pattern.exec(this.stderr);
    await until(() => find() || this.hasExited);
    return find() ?? assert.fail(`expected ${pattern}, but got: ${this.stdout}${this.stderr}`);
  }

  kill(signal = "SIGKILL") {
    this.child.kill(signal);
    return this.exited;
  }
}

export async function until(condition) {
  for (const deadline = performance.now() + PATIENCE_MS; performance.now() < deadline; await sleep(25)) {
    const result = await condition();
    if (result) return result;
  }
  throw new Error(`timed out: ${condition}`);
}

/** Returns the next `count` items of a feed, and leaves it open. */
export async function take(feed, count) {
  const items = [];
  while (items.length < count) items.push((await feed.next()).value);
  return items;
}

const PATIENCE_MS = 150_000;
const POLICIES = `permit (principal, action, resource);
forbid (principal, action, resource in Fqmn::"0xS:forbidden");
`;
