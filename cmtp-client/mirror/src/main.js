#!/usr/bin/env node
// cmtp-mirror publishes a node's log, State and channels to Hypercore peers. See docs/services/mirrors.md.
//
// It never speaks CMTP or checks a signature itself: `cmtp` does both. Start at serve.js and keep.js.

import fs from "node:fs/promises";
import path from "node:path";

import Corestore from "corestore";

import { Exit, Fatal, describe, report } from "./failure.js";
import { keep } from "./keep.js";
import { HELP, parseOptions } from "./options.js";
import { serve } from "./serve.js";

/** @param {string[]} args */
async function main(args) {
  if (args.includes("--help") || args.includes("-h")) return console.log(HELP);
  const options = parseOptions(args);
  /** @param {Record<string, string>} facts */
  const announce = (facts) => {
    const lines = Object.entries(facts).map(([name, value]) => `${name.padEnd(7)} ${value}`);
    console.log(options.json ? JSON.stringify(facts) : lines.join("\n"));
  };
  const stopped = new Promise((resolve) => process.once("SIGINT", resolve).once("SIGTERM", resolve));
  const store = await openStore(options.data);
  try {
    const running = options.command === "serve" ? serve(store, options, announce) : keep(store, options, announce);
    await Promise.race([running, stopped]);
  } finally {
    await store.close();
  }
}

/** @param {string} data */
async function openStore(data) {
  try {
    const directory = path.join(data, "cores");
    // The store holds the secret key.
    await fs.mkdir(directory, { recursive: true, mode: 0o700 });
    const store = new Corestore(directory);
    await store.ready();
    return store;
  } catch (error) {
    throw new Fatal(
      Exit.USAGE,
      `cannot open ${data}: ${describe(error)}; check that it is writable, is not a copy of another ` +
        "directory, and is not in use by another cmtp-mirror",
    );
  }
}

try {
  await main(process.argv.slice(2));
  process.exit(0);
} catch (error) {
  report(describe(error));
  process.exit(error instanceof Fatal ? error.exitCode : 1);
}
