// Makes the store's writes survive a power cut.
//
// Hypercore announces a signed block as soon as RocksDB has it, and RocksDB does not sync its write-ahead log. After
// losing such a block, the mirror would sign another in its place, and peers would reject its key for good.

import fs from "node:fs/promises";
import path from "node:path";

/** @import Corestore from "corestore" */

/**
 * Makes each write end only when it is on disk. The packages have no option for that, so this wraps a method of all
 * write batches in this process.
 * @param {Corestore} store An open store.
 */
export async function syncWrites(store) {
  const { db, path: directory } = store.storage;
  const batch = db.write();
  /** @type {typeof batch} */
  const batches = Object.getPrototypeOf(batch);
  batch.destroy();
  const flush = batches.flush;
  batches.flush = async function () {
    await flush.call(this);
    await syncLogs(db.path);
  };
  await syncLogs(db.path);
  // The store does not open if CORESTORE is incomplete.
  const data = path.dirname(path.resolve(directory));
  for (const file of [path.join(directory, "CORESTORE"), directory, data]) await sync(file);
}

/**
 * Syncs every log, because RocksDB may have begun another one since the write.
 * @param {string} directory
 */
async function syncLogs(directory) {
  const logs = (await fs.readdir(directory)).filter((name) => name.endsWith(".log"));
  await Promise.all([directory, ...logs.map((name) => path.join(directory, name))].map(sync));
}

/** @param {string} file */
async function sync(file) {
  const handle = await fs.open(file).catch((error) => {
    // RocksDB removes a log after it has synced the log's content in a table.
    if (error.code !== "ENOENT") throw error;
  });
  await handle?.sync().finally(() => handle.close());
}
