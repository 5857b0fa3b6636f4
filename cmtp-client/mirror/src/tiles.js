// The files of a transparency log, as C2SP tlog-tiles names them. See chapter 18 of the specification.

/**
 * A tile of hashes or a bundle of entries.
 * @typedef {object} Tile
 * @property {string} name Its path below the log's directory.
 * @property {string} fullName The path that it has once it is full.
 * @property {number} bytes
 */

/** @typedef {(name: string) => Promise<Buffer | null>} ReadFile */

/**
 * Yields the tiles of a tree with `size` entries that a tree with `known` entries lacks.
 * @param {number} known
 * @param {number} size
 * @returns {Generator<Tile>}
 */
export function* addedTiles(known, size) {
  for (let level = 0; size > known; level++) {
    for (let number = Math.floor(known / WIDTH); number * WIDTH < size; number++) {
      yield* tilesAt({ level, number, width: Math.min(WIDTH, size - number * WIDTH) });
    }
    [known, size] = [Math.floor(known / WIDTH), Math.floor(size / WIDTH)];
  }
}

/**
 * Yields the tiles of a tree that are not full yet.
 * @param {number} size
 * @returns {Generator<Tile>}
 */
export function* partialTiles(size) {
  for (let level = 0; size > 0; level++, size = Math.floor(size / WIDTH)) {
    if (size % WIDTH > 0) yield* tilesAt({ level, number: Math.floor(size / WIDTH), width: size % WIDTH });
  }
}

/**
 * Reads a tile. A partial tile may be removed once it is full, and is then the start of the full one.
 * @param {ReadFile} read
 * @param {Tile} tile
 */
export async function readTile(read, { name, fullName, bytes }) {
  const content = (await read(name)) ?? (await read(fullName));
  if (!content || content.length < bytes) throw new Error(`${name} is missing or incomplete`);
  return content.subarray(0, bytes);
}

/**
 * Returns the log's number and size that a checkpoint claims. It verifies nothing.
 * @param {Buffer} checkpoint
 */
export function parseCheckpoint(checkpoint) {
  const match = /^cmtp\/\w+\/(\d{1,10})\n(\d{1,15})\n/.exec(checkpoint.toString());
  if (!match) throw new Error("the checkpoint is malformed; check that --http is the node's HTTP address");
  return { log: Number(match[1]), size: Number(match[2]) };
}

/**
 * @param {{ level: number, number: number, width: number }} position
 * @returns {Generator<Tile>}
 */
function* tilesAt({ level, number, width }) {
  let index = String(number % 1000).padStart(3, "0");
  while ((number = Math.floor(number / 1000)) > 0) index = `x${String(number % 1000).padStart(3, "0")}/${index}`;
  for (const kind of level === 0 ? [level, "entries"] : [level]) {
    const fullName = `tile/${kind}/${index}`;
    const name = width < WIDTH ? `${fullName}.p/${width}` : fullName;
    yield { name, fullName, bytes: width * (kind === "entries" ? ENTRY_BYTES : HASH_BYTES) };
  }
}

const WIDTH = 256;
const HASH_BYTES = 32;
/** An entry of 68 bytes and its length. */
const ENTRY_BYTES = 70;
