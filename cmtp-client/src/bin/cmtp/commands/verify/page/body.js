// Displays a body as text, as formatted JSON or as hexadecimal.

import { button, count, make } from "./elements.js";

/** @import { Layer } from "./report.js" */

/**
 * @param {Uint8Array<ArrayBuffer>[]} parts The body, or the segments of a stream.
 * @param {{ name: string, encoding: string | undefined }} options The name to save it under, and its content-encoding.
 */
export async function bodyView(parts, { name, encoding }) {
  // This type keeps a browser from opening the saved body as a page.
  const body = new Blob(parts, { type: "application/octet-stream" });
  if (body.size === 0) return make("p", "absent", "Empty body");
  const expanded = await decompress(body, encoding);
  const bytes = expanded ?? await readStart(body.stream());
  const isWhole = bytes.length <= SHOWN_MAX;
  const text = decode(bytes.subarray(0, SHOWN_MAX), isWhole);
  const isJson = text !== null && isWhole && parsesAsJson(text);

  const content = make("pre", "");
  content.tabIndex = 0;
  let isFormatted = isJson;
  const fill = () => content.replaceChildren(isFormatted ? formatJson(text ?? "") : make("code", "", text ?? hexDump(bytes)));
  fill();
  const toggle = button("Raw", it => {
    isFormatted = !isFormatted;
    it.textContent = isFormatted ? "Raw" : "Formatted";
    fill();
  });
  const kind = isJson ? "JSON" : text === null ? "Binary" : "Text";
  const label = `${kind} · ${count(body.size, "byte")}${expanded ? ` of ${encoding}` : ""}`;
  const shown = text === null ? DUMP_MAX : SHOWN_MAX;
  return make("div", "body",
    make("div", "bar", make("span", "", label), isJson && toggle, button("Save", () => save(body, name))),
    content,
    bytes.length > shown && make("p", "notice open", `Only the first ${count(shown, "byte")} are shown. Save the body to read the rest.`));
}

/**
 * Returns the layers with the request's body: the origin, and the input up to its first withheld piece.
 * @param {Layer[]} layers
 */
export function requestCarriers(layers) {
  const input = layers.filter(it => it.step === "input");
  const withheld = input.findIndex(it => it.withheld || it.body === "withheld");
  return [layers[0], ...(withheld === -1 ? input : input.slice(0, withheld + 1))];
}

/**
 * Returns the start of a compressed body, or null if it is not compressed in a known way.
 * @param {Blob} body
 * @param {string | undefined} encoding
 */
export async function decompress(body, encoding) {
  if (encoding !== "gzip" && encoding !== "deflate") return null;
  try {
    return await readStart(body.stream().pipeThrough(new DecompressionStream(encoding)));
  } catch {
    return null;
  }
}

/**
 * Reads to the end, or until there is more than can be shown.
 * @param {ReadableStream<Uint8Array<ArrayBuffer>>} stream
 */
async function readStart(stream) {
  const reader = stream.getReader(), chunks = [];
  for (let length = 0; length <= SHOWN_MAX;) {
    const { value } = await reader.read();
    if (!value) break;
    chunks.push(value);
    length += value.length;
  }
  await reader.cancel();
  return new Uint8Array(await new Blob(chunks).arrayBuffer());
}

/**
 * Returns null unless the bytes are UTF-8. If they are not whole, they may end within a character.
 * @param {Uint8Array} bytes
 * @param {boolean} isWhole
 */
function decode(bytes, isWhole) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes, { stream: !isWhole });
  } catch {
    return null;
  }
}

/** @param {string} text */
function parsesAsJson(text) {
  try {
    return /^\s*[[{]/.test(text) && Boolean(JSON.parse(text));
  } catch {
    return false;
  }
}

/**
 * Indents valid JSON by its tokens. `JSON.stringify` would round large numbers and drop repeated keys.
 * @param {string} text
 */
function formatJson(text) {
  const tokens = text.match(/"(?:[^"\\]|\\.)*"|[[{]\s*[\]}]|[[\]{}:,]|[^\s[\]{}:,]+/g) ?? [];
  const code = make("code", "");
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, INDENT_MAX))}`;
  tokens.forEach((token, index) => {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    if (token === "{" || token === "[" || token === ",") code.append(token + newLine());
    else if (token === "}" || token === "]") code.append(newLine() + token);
    else if (token === ":") code.append(": ");
    else code.append(make("span", tokens[index + 1] === ":" ? "key" : token[0] === '"' ? "string" : "literal", token));
  });
  return code;
}

/** @param {Uint8Array} bytes */
function hexDump(bytes) {
  return Array.from(bytes.subarray(0, DUMP_MAX), it => it.toString(16).padStart(2, "0")).join(" ");
}

/**
 * @param {Blob} body
 * @param {string} name
 */
function save(body, name) {
  const link = Object.assign(make("a", ""), { href: URL.createObjectURL(body), download: name });
  link.click();
  URL.revokeObjectURL(link.href);
}

/** Bytes of text that are shown. In the worst case, each becomes an element. */
const SHOWN_MAX = 50_000;
const DUMP_MAX = 256;
/** Limits the size of deeply nested JSON. */
const INDENT_MAX = 16;
