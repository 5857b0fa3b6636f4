// Child processes of `cmtp`, which does all talking to the node and all verification.

import { spawn } from "node:child_process";
import { text } from "node:stream/consumers";

import { Exit, Fatal } from "./failure.js";

/** A running `cmtp` command. It ends with the mirror, even if the mirror is killed. */
export class Cmtp {
  #child;
  #stderr = "";
  /** @type {Promise<number | null>} */
  #exited;

  /**
   * @param {string[]} args
   * @param {{ signal?: AbortSignal, env?: Record<string, string> }} [options]
   */
  constructor(args, { signal, env } = {}) {
    signal?.throwIfAborted();
    this.name = `cmtp ${args[0]}`;
    // `detached` gives the command a process group of its own, which SUPERVISOR depends on.
    this.#child = spawn("/bin/sh", ["-c", SUPERVISOR, "sh", "cmtp", ...args], {
      detached: true,
      env: { ...process.env, ...env },
    });
    this.#child.stderr.setEncoding("utf8").on("data", (part) => {
      this.#stderr = (this.#stderr + part).slice(-STDERR_MAX);
    });
    this.#child.on("error", (error) => (this.#stderr += error.message));
    const stop = () => this.stop();
    signal?.addEventListener("abort", stop);
    this.#exited = new Promise((resolve) => this.#child.on("close", resolve));
    this.#exited.then(() => signal?.removeEventListener("abort", stop));
  }

  stop() {
    this.#child.stdin.destroy();
  }

  /** Waits for the command to end. */
  async output() {
    const stdout = await text(this.#child.stdout);
    return { stdout, code: await this.#exited };
  }

  /** Yields the complete lines of output, as many at a time as have arrived. Throws when they end. */
  async *lines() {
    try {
      let rest = "";
      for await (const part of this.#child.stdout.setEncoding("utf8")) {
        const lines = /** @type {string} */ (part).split("\n");
        lines[0] = rest + lines[0];
        rest = lines.pop() ?? "";
        if (lines.length > 0) yield lines;
      }
      throw await this.failure();
    } finally {
      this.stop();
    }
  }

  /** Waits for the command to end, and returns the reason as an error. */
  async failure() {
    const code = await this.#exited;
    if (code === NOT_FOUND) {
      return new Fatal(Exit.USAGE, "cmtp was not found; install it, or add its directory to PATH");
    }
    const reason = this.#stderr.trim().replace(/^cmtp: /gm, "") || "ended";
    const message = `${this.name}: ${reason}`;
    return code === Exit.USAGE ? new Fatal(Exit.USAGE, message) : new Error(message);
  }
}

/** Runs its arguments, and ends its process group once the mirror's end of standard input closes. */
const SUPERVISOR = 'exec 3<&0; (read -r _ <&3; kill 0) >/dev/null 2>&1 & exec "$@" </dev/null 3<&-';
/** The shell's exit code for a missing program. */
const NOT_FOUND = 127;
const STDERR_MAX = 2000;
