// Prints the method and the tool of each body in a file, which has one body on each line, in hexadecimal.
import { open } from "node:fs/promises";

// At full size, the file is longer than any string.
for await (const line of (await open(process.argv[2])).readLines()) {
  // Unlike JSON.parse, a copy lets `__proto__` supply members.
  const { method, params } = Object.assign({}, JSON.parse(new TextDecoder().decode(Buffer.from(line, "hex"))));
  console.log(JSON.stringify([method ?? null, method === "tools/call" ? Object.assign({}, params).name : null]));
}
