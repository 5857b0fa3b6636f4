// Reads a QR code of half blocks from standard input, and prints what jsQR decodes.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { stripVTControlCharacters } from "node:util";

const jsQR = createRequire(import.meta.url)("jsqr");
const SCALE = 4;
const lines = stripVTControlCharacters(readFileSync(0, "utf8")).split("\n");
const [width, height] = [lines[0].length * SCALE, lines.length * 2 * SCALE];
const pixels = new Uint8ClampedArray(width * height * 4).fill(255);
for (let y = 0; y < height; y++) {
  const row = Math.floor(y / SCALE);
  for (let x = 0; x < width; x++) {
    const isDark = (row % 2 ? "█▄" : "█▀").includes(lines[row >> 1][Math.floor(x / SCALE)]);
    if (isDark) pixels.fill(0, (y * width + x) * 4, (y * width + x) * 4 + 3);
  }
}
console.log(jsQR(pixels, width, height, { inversionAttempts: "dontInvert" }).data);
