import { randomUUID } from "node:crypto";
import { rename, rm, writeFile } from "node:fs/promises";
import { fileURLToPath } from "node:url";

/**
 * Replaces a file atomically. Only its owner can read it, because a proof contains both bodies.
 * @param {string | URL} file
 * @param {Uint8Array} proof
 */
export async function saveProof(file, proof) {
  const temporary = `${file instanceof URL ? fileURLToPath(file) : file}.${randomUUID().slice(0, 8)}.tmp`;
  try {
    await writeFile(temporary, proof, { mode: 0o600, flag: "wx", flush: true });
    await rename(temporary, file);
  } catch (error) {
    await rm(temporary, { force: true });
    throw error;
  }
}
