// Loads the client's WebAssembly, which takes the place of Node.js's native library.

import { copy } from "./bytes.js";
import initialize, { acceptLog as setCheckpointsAside, cancel, connect, Handle, invoke, start } from "./client.js";
import { loadKey } from "./key.js";
import { compile, once } from "./module.js";
import { attach, failAll, settle } from "./shared/bridge.js";
import { CmtpError, UsageError } from "./shared/errors.js";

/** @typedef {import("./client.js").Details} Details */

/**
 * The message of a panic.
 * @type {string | undefined}
 */
let crash;

/** @type {import("./shared/native.js").Prepare} */
export async function prepare({ url, home, persona, token, login }) {
  if (home !== undefined || persona !== undefined) {
    throw new UsageError("the options home and persona are not available in a browser, which has one key for each origin");
  }
  if (token?.startsWith("@")) throw new UsageError("token can't be a path in a browser; pass the token itself");
  if (url === undefined || /^\s*https?:/i.test(url)) throw new UsageError("a page needs the node's URL as cmtp://DID@HOST[:PORT]");
  const [key] = await Promise.all([loadKey(), load()]);
  return () => {
    if (crash) throw new CmtpError(crash);
    return connect(url, key, token, login);
  };
}

/** @param {string} did */
export async function acceptLog(did) {
  await load();
  const error = setCheckpointsAside(String(did));
  if (error !== undefined) throw new UsageError(error);
}

const load = once(async () => {
  await initialize({ module_or_path: await compile(new URL("./client_bg.wasm", import.meta.url)) });
  start({
    settle,
    copy,
    crash(cause) {
      crash = `internal error in cmtp; a write in flight may have taken effect; reload the page (${cause})`;
      failAll({ message: crash });
    },
  });
  attach({
    Handle,
    invoke: (handle, method, values) => (crash ? { error: { message: crash } } : invoke(handle, method, values)),
    cancel,
    setBusy() {},
    responseId: (details) => /** @type {Details} */ (details).id,
    responseFields: (details) => /** @type {Details} */ (details).fields,
    responseProof: (details) => /** @type {Details} */ (details).proof,
    saveProof: download,
    fetchFor() {
      throw new UsageError('fetchFor is not available in a browser; call the API with node.call, as in node.call("shop/orders")');
    },
  });
});

/**
 * @param {string | URL} file
 * @param {Uint8Array} proof
 */
async function download(file, proof) {
  if (typeof file !== "string") throw new UsageError('save takes the name of a download in a browser, such as "order.cmtp"');
  const href = URL.createObjectURL(new Blob([proof.slice()], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: file }).click();
  // Some browsers read the blob only after the click has returned.
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
