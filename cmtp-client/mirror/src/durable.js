// Keeps signed blocks from peers until they would survive a power cut.
//
// Hypercore announces a block as soon as RocksDB has it, and has no option to sync RocksDB's write-ahead log. After
// losing such a block, the mirror would sign another in its place, and peers would reject its key for good.

import fs from "node:fs/promises";
import path from "node:path";

/**
 * Syncs a new store with its secret key. Returns a function that syncs all writes which have ended.
 * @param {string} data
 */
export async function syncStore(data) {
  const cores = path.join(data, "cores");
  const database = path.join(cores, "db");
  const syncWrites = async () => {
    const logs = (await fs.readdir(database)).filter((name) => name.endsWith(".log"));
    if (logs.length === 0) throw new Error(`${database} has no write-ahead log to sync`);
    await Promise.all([database, ...logs.map((name) => path.join(database, name))].map(sync));
  };
  await syncWrites();
  // The store does not open if CORESTORE is incomplete.
  await Promise.all([path.join(cores, "CORESTORE"), cores, data].map(sync));
  return syncWrites;
}

/** @param {string} file */
async function sync(file) {
  const handle = await fs.open(file).catch((error) => {
    // RocksDB removes a log after it has synced the log's content in a table.
    if (error.code !== "ENOENT") throw error;
  });
  await handle?.sync().finally(() => handle.close());
}
