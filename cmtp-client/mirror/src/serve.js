// The command `serve`: follows a node, and publishes it.

import fs from "node:fs/promises";
import path from "node:path";

import Hyperdrive from "hyperdrive";

import { Catalog } from "./catalog.js";
import { followChannel } from "./channel.js";
import { syncStore } from "./durable.js";
import { retry } from "./failure.js";
import { LogCopy } from "./log.js";
import { joinPeers } from "./network.js";
import { Source } from "./source.js";
import { followState } from "./state.js";

/** @import Corestore from "corestore" */
/** @import { ServeOptions } from "./options.js" */

/**
 * @param {Corestore} store
 * @param {ServeOptions} options
 * @param {(facts: Record<string, string>) => void} announce
 */
export async function serve(store, options, announce) {
  const { data, url, did, http } = options;
  // --data may be a directory with other files, none of which has this name.
  const scratch = path.join(data, "cmtp-mirror.tmp");
  await fs.rm(scratch, { recursive: true, force: true });
  await fs.mkdir(scratch);
  const drive = new Hyperdrive(store.namespace("log"));
  await drive.ready();
  const catalog = await Catalog.open(store, drive, did);
  // Peers are served before the node is contacted, because it may be gone.
  const listen = await joinPeers(store, drive.core.discoveryKey, options.network, await syncStore(data));
  announce({ key: drive.core.key.toString("hex"), listen });

  const source = new Source({ url, did, http, scratch });
  const log = new LogCopy({ source, drive, catalog, data, scratch });
  const followers = options.cores.map(({ type, name }) =>
    retry(`${type} ${name}`, async () => {
      const { number, replaced } = await source.currentLog();
      const core = await catalog.openCore({ type, name, log: number });
      try {
        if (type === "channel") await followChannel({ url, name, core, signal: replaced });
        else await followState({ url, name, core, scratch, signal: replaced });
      } catch (error) {
        if (!replaced.aborted) throw error;
      } finally {
        await core.close();
      }
    }),
  );
  await Promise.all([retry("log", () => log.follow(options.intervalMs)), ...followers]);
}
