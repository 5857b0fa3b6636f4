// The page's identity: an Ed25519 key that the browser stores, and that no script can export.

import { UsageError } from "./shared/errors.js";

/**
 * @typedef {object} Stored
 * @property {CryptoKey} privateKey
 * @property {Uint8Array} publicKey
 * @property {Uint8Array} secret Derives the names of stored sessions, and salts. It can't sign.
 */

/**
 * Returns this origin's key, and creates it at the first use.
 * @returns {Promise<import("./client.js").Key>}
 */
export async function loadKey() {
  if (!globalThis.crypto?.subtle) throw new UsageError("this page can't sign, because it is not secure; serve it over HTTPS or from localhost");
  const stored = await storedOr(await generate()).catch((cause) => {
    throw failure("the page's key needs storage, but IndexedDB failed", cause, "allow this site to store data");
  });
  if (!isKey(stored)) {
    throw new UsageError(`the key in the IndexedDB database ${DATABASE} is damaged; clear this site's data to get a new identity`);
  }
  const { privateKey, publicKey, secret } = stored;
  return { publicKey, secret, sign: async (message) => new Uint8Array(await crypto.subtle.sign("Ed25519", privateKey, message)) };
}

/** @returns {Promise<Stored>} */
async function generate() {
  try {
    const { privateKey, publicKey } = /** @type {CryptoKeyPair} */ (await crypto.subtle.generateKey("Ed25519", false, ["sign", "verify"]));
    const raw = new Uint8Array(await crypto.subtle.exportKey("raw", publicKey));
    return { privateKey, publicKey: raw, secret: crypto.getRandomValues(new Uint8Array(32)) };
  } catch (cause) {
    throw failure("this browser can't create an Ed25519 key", cause, "update the browser");
  }
}

/**
 * Returns the stored key, or else stores `created`. It takes one transaction, so tabs that start at once get one key.
 * @param {Stored} created
 * @returns {Promise<unknown>}
 */
async function storedOr(created) {
  const database = await open();
  try {
    return await new Promise((resolve, reject) => {
      const transaction = database.transaction(STORE, "readwrite", { durability: "strict" });
      const store = transaction.objectStore(STORE);
      // If a key exists, this fails. That must not abort the transaction.
      const adding = store.add(created, NAME);
      adding.onerror = (event) => {
        if (adding.error?.name === "ConstraintError") event.preventDefault();
      };
      const reading = store.get(NAME);
      transaction.oncomplete = () => resolve(reading.result);
      transaction.onabort = () => reject(transaction.error);
    });
  } finally {
    database.close();
  }
}

/** @returns {Promise<IDBDatabase>} */
function open() {
  return new Promise((resolve, reject) => {
    const request = indexedDB.open(DATABASE, 1);
    request.onupgradeneeded = () => request.result.createObjectStore(STORE);
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });
}

/**
 * @param {unknown} value
 * @returns {value is Stored}
 */
function isKey(value) {
  const { privateKey, publicKey, secret } = Object(value);
  const canSign = privateKey instanceof CryptoKey && privateKey.algorithm.name === "Ed25519" && privateKey.usages.includes("sign");
  return canSign && !privateKey.extractable && [publicKey, secret].every((it) => it instanceof Uint8Array && it.length === 32);
}

/**
 * @param {string} problem
 * @param {unknown} cause
 * @param {string} fix
 */
function failure(problem, cause, fix) {
  return Object.assign(new UsageError(`${problem} (${cause}); ${fix}`), { cause });
}

const DATABASE = "cmtp";
const STORE = "keys";
const NAME = "default";
