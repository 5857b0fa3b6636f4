// Loads the native library for Node.js.

import { createRequire } from "node:module";

import { attach, settle } from "./bridge.js";
import { CmtpError } from "./errors.js";
import { fetchFor } from "./fetch.js";
import { connectWith } from "./node.js";
import { saveProof } from "./save.js";

/** @type {ReturnType<typeof load> | undefined} */
let loaded;

/**
 * @param {string | import("./index.js").ConnectOptions} [first]
 * @param {import("./index.js").ConnectOptions} [second]
 */
export function connect(first, second) {
  return connectWith(prepare, first, second);
}

/**
 * Loads the library at the first use, so that the rest of the package works without it.
 * @type {import("./native.js").Prepare}
 */
async function prepare(settings) {
  const bridge = (loaded ??= load());
  return () => bridge.connect(settings);
}

function load() {
  const { Bridge, Handle, responseId, responseFields, responseProof } = addon();
  // Keeps the process alive while an operation is pending, and only then.
  const keepAlive = setInterval(() => {}, 2 ** 31 - 1).unref();
  const bridge = new Bridge(() => {
    const results = bridge.drain();
    for (let index = 0; index < results.length; index += 3) {
      settle(Number(results[index]), Boolean(results[index + 1]), results[index + 2]);
    }
  });
  // Completes the proofs of streams, and frees the events that group members hold.
  process.once("exit", () => bridge.close());
  attach({
    Handle,
    invoke: (handle, method, values) => bridge.invoke(handle, method, values),
    cancel: (operation) => bridge.cancel(operation),
    setBusy: (isBusy) => (isBusy ? keepAlive.ref() : keepAlive.unref()),
    responseId,
    responseFields,
    responseProof,
    saveProof,
    fetchFor,
  });
  return bridge;
}

/** @returns {import("./native.js").Addon} */
export function addon() {
  try {
    return createRequire(import.meta.url)("./cmtp.node");
  } catch (error) {
    const message = `can't load cmtp's native library on ${process.platform} ${process.arch}; install a package that was built for this system`;
    throw Object.assign(new CmtpError(message), { cause: error });
  }
}
