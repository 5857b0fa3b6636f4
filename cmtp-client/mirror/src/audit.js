// Verification of a log before it is published.

import fs from "node:fs/promises";
import path from "node:path";

import { Cmtp } from "./cmtp.js";
import { Exit, describe } from "./failure.js";
import { fileServer } from "./http.js";
import { listen } from "./network.js";

/** @import { ReadFile } from "./tiles.js" */

/**
 * Runs `cmtp audit verify` on a checkpoint and its tiles. Returns the fault, or null if the log is sound.
 * @param {{ did: string, keyList: Buffer, checkpoint: Buffer, read: ReadFile, scratch: string }} log
 */
export async function audit({ did, keyList, checkpoint, read, scratch }) {
  // In an empty home, the verdict does not depend on earlier audits.
  const home = await fs.mkdtemp(path.join(scratch, "audit-"));
  const server = fileServer(async (file) => (file === "/checkpoint" ? checkpoint : read(file.slice(1))));
  try {
    const keys = path.join(home, "key-list");
    await fs.writeFile(keys, keyList);
    const url = `http://${await listen(server, { host: "127.0.0.1", port: 0 })}`;
    const env = { CMTP_HOME: home, NO_PROXY: "127.0.0.1", no_proxy: "127.0.0.1" };
    const command = new Cmtp(["audit", "verify", url, "--pin", did, "--key-list", keys], { env });
    const { code } = await command.output();
    // A log with a restore or many erasures is incomplete, but its mirror is still a true copy.
    if (code === 0 || code === Exit.CONSISTENT) return null;
    const fault = describe(await command.failure()).replace(`${url}: `, "");
    if (code === Exit.INVALID) return fault;
    throw new Error(fault);
  } finally {
    server.close();
    await fs.rm(home, { recursive: true });
  }
}
