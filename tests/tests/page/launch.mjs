// Opens the page through the file that the door gives to a browser: launch.mjs FILE
import { pathToFileURL } from "node:url";

import { open } from "./chromium.mjs";

const page = await open(pathToFileURL(process.argv[2]).href);
try {
  // The redirect can interrupt a look at the page, once.
  const isIn = () => page.shows("appear here as they complete");
  await isIn().catch(isIn);
} finally {
  await page.close();
}
