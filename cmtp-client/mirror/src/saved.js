// The stored form of a response. See chapters 2 and 12 of the specification.

/**
 * Returns the node's signed key list from a response that `cmtp` has verified and saved.
 * @param {Buffer} saved
 */
export function keyListOf(saved) {
  const seal = find(saved.subarray(HEADER_BYTES), SEAL_FRAME);
  return find(seal.subarray(SEAL_ITEMS_OFFSET), KEYS_ITEM);
}

/**
 * Returns the payload of the first frame or item of a type.
 * @param {Buffer} bytes
 * @param {number} wanted
 */
function find(bytes, wanted) {
  let offset = 0;
  const varint = () => {
    const first = bytes.readUInt8(offset);
    const end = offset + (1 << (first >> 6));
    let value = first & 0x3f;
    while (++offset < end) value = value * 256 + bytes.readUInt8(offset);
    return value;
  };
  while (offset < bytes.length) {
    const type = varint();
    const length = varint();
    if (type === wanted) return bytes.subarray(offset, offset + length);
    offset += length;
  }
  throw new Error("the saved response has no key list; update cmtp");
}

/** The magic bytes and the version. */
const HEADER_BYTES = 9;
const SEAL_FRAME = 0x08;
/** The items follow the sealing key and the message's hash. */
const SEAL_ITEMS_OFFSET = 64;
const KEYS_ITEM = 0x06;
