// Real processes for the tests: a node, the mirror and keepers, each on a free port of loopback.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

export const MIRROR = fileURLToPath(new URL("../src/main.js", import.meta.url));

/** A directory with a node, a user who may write everything, and an identity for the mirror. */
export class World {
  processes = [];
  cleanups = [];
  addresses = { quic: "127.0.0.1:0", http: "127.0.0.1:0" };

  constructor(test) {
    this.directory = fs.mkdtempSync(path.join(os.tmpdir(), "cmtp-mirror-"));
    test.after(async () => {
      await Promise.all(this.processes.map((it) => it.kill()));
      for (const cleanup of this.cleanups) await cleanup();
      fs.rmSync(this.directory, { recursive: true, maxRetries: 5 });
    });
  }

  /** `scopes` is what the mirror may read. */
  static async create(test, scopes = ["0xS:echo"]) {
    const world = new World(test);
    await world.startNode();
    const everything = ["0xS:**", "0xE:**"].flatMap((it) => ["--read", it, "--write", it]);
    world.user = await world.identity("user", everything);
    world.mirrorUser = await world.identity("mirror-user", scopes.flatMap((it) => ["--read", it]));
    return world;
  }

  path(name) {
    return path.join(this.directory, name);
  }

  start(program, args, env = {}) {
    const base = { PATH: process.env.PATH, HOME: this.directory, CMTPD_DATA: "node", CMTP_URL: this.url ?? "" };
    const started = new Process(spawn(program, args, { cwd: this.directory, env: { ...base, ...env } }));
    this.processes.push(started);
    return started;
  }

  /** Runs a program that must succeed, and returns its output. */
  async run(program, args, { env, input = "" } = {}) {
    const running = this.start(program, args, env);
    running.child.stdin.end(input);
    assert.equal(await running.exited, 0, `${program} ${args.join(" ")}: ${running.stderr}`);
    return running.stdout.trim();
  }

  cmtp(...args) {
    return this.run("cmtp", args, { env: this.user });
  }

  /** Runs cmtp as a stranger who knows only the node's DID. */
  async auditor(...args) {
    const env = { CMTP_HOME: fs.mkdtempSync(this.path("auditor")) };
    const running = this.start("cmtp", [...args, "--pin", this.did], env);
    return { code: await running.exited, text: running.stdout + running.stderr };
  }

  /** Audits a served log with the file key-list. */
  audit(url, ...args) {
    return this.auditor("audit", "verify", url, "--key-list", "key-list", ...args);
  }

  publish(channel, count) {
    const input = "é\n".repeat(count);
    return this.run("cmtp", ["pub", channel, "--lines", "--concurrency", "64"], { env: this.user, input });
  }

  /** Waits until a checkpoint covers everything so far, and returns the log's number and size. */
  async checkpoint() {
    await this.cmtp("call", "0xS:echo", "--data", "hi", "--receipt", "proof", "--save", "receipt.cmtp");
    const { r0 } = JSON.parse(await this.cmtp("inspect", "receipt.cmtp", "--json")).seal;
    return { log: Number(r0.log_origin.split("/")[2]), size: r0.index + r0.offset + 1 };
  }

  async identity(home, grant) {
    const env = { CMTP_HOME: this.path(home) };
    await this.run("cmtp", ["id", "new", "--no-passphrase"], { env });
    const did = await this.run("cmtp", ["id", "show"], { env });
    return { ...env, CMTP_TOKEN: await this.run("cmtpd", ["grant", "--to", did, ...grant]) };
  }

  /** Starts the node, on its previous addresses if it has run before. */
  async startNode() {
    this.node = this.start("cmtpd", ["serve", "--listen", this.addresses.quic, "--http", this.addresses.http]);
    const [, quic, did] = await this.node.says(/listens on (\S+) as (\S+) /);
    const [, http] = await this.node.says(/metrics.*(127\.0\.0\.1:\d+)/);
    Object.assign(this, { addresses: { quic, http }, did, url: `cmtp://${did}@${quic}` });
  }

  serve(args = [], http = `http://${this.addresses.http}`) {
    return this.#mirror(["serve", "--data", "mirror", "--http", http, "--interval", "0.2", ...args], this.mirrorUser);
  }

  keep(key, data, args = []) {
    return this.#mirror(["keep", key, "--data", data, "--http-listen", "127.0.0.1:0", ...args]);
  }

  async #mirror(args, env) {
    const running = this.start(process.execPath, [MIRROR, ...args, "--listen", "127.0.0.1:0", "--json"], env);
    return Object.assign(running, JSON.parse((await running.says(/^(\{.*\})\n/))[1]));
  }

  /** Polls a condition. A failure shows the errors of the mirrors and keepers. */
  async until(condition) {
    try {
      return await until(condition);
    } catch (error) {
      const running = this.processes.filter((it) => it.key);
      throw new Error([error.message, ...running.map((it) => it.stderr.slice(-1000))].join("\n---\n"));
    }
  }
}

class Process {
  stdout = "";
  stderr = "";
  hasExited = false;

  constructor(child) {
    this.child = child;
    child.stdin.on("error", () => {});
    for (const name of ["stdout", "stderr"]) child[name].setEncoding("utf8").on("data", (part) => (this[name] += part));
    this.exited = once(child, "close").then(([code]) => code).finally(() => (this.hasExited = true));
  }

  async says(pattern) {
    const find = () => pattern.exec(this.stdout) ?? pattern.exec(this.stderr);
    await until(() => find() || this.hasExited).catch(() => {});
    return find() ?? assert.fail(`expected ${pattern}, but got: ${this.stdout}${this.stderr}`);
  }

  async exitCode() {
    await until(() => this.hasExited).catch(() => assert.fail(`still running: ${this.stderr}`));
    return this.exited;
  }

  kill(signal = "SIGKILL") {
    this.child.kill(signal);
    return this.exitCode();
  }
}

async function until(condition) {
  for (const deadline = performance.now() + PATIENCE_MS; performance.now() < deadline; await sleep(25)) {
    const result = await condition();
    if (result) return result;
  }
  throw new Error(`timed out: ${condition}`);
}

const PATIENCE_MS = 150_000;
