// Uses the page of a door as a person does: browse.mjs LINK SOCKET
import { open } from "./chromium.mjs";
import { caller } from "./http.mjs";

const [link, socket] = process.argv.slice(2);
const call = body => caller(socket)("POST", "/0xS:echo", body);

const page = await open(link);
try {
  // Once it was let in.
  await page.shows("Calls", "nav [aria-current]");
  await page.shows("appear here as they complete");
  const place = await page.run("location.href");
  if (place.includes(new URL(link).hash)) throw Error(`the code is still in the address: ${place}`);

  const asked = Date.now();
  await call("<b>hello</b>");
  await page.shows("200 ok", "#calls");
  console.error(`the call appeared within ${Date.now() - asked} ms`);
  await page.run("document.querySelector('#calls ol a').focus()");
  await page.press("Enter");
  const told = await page.shows("READ 0xS:echo → 200 ok", "#call");
  for (const part of ["Authentic", "<b>hello</b>", "The caller sent the request", "signed by caller"]) {
    if (!told.includes(part)) throw Error(`"${part}" is missing: ${told}`);
  }

  // One bit of the next exchange is changed on its way to the browser.
  page.on("Fetch.requestPaused", async ({ requestId }) => {
    const { body } = await page.send("Fetch.getResponseBody", { requestId });
    const file = Buffer.from(body, "base64");
    file[file.length >> 1] ^= 1;
    await page.send("Fetch.fulfillRequest", { requestId, responseCode: 200, body: file.toString("base64") });
  });
  await page.send("Fetch.enable", { patterns: [{ urlPattern: "*/calls/*", requestStage: "Response" }] });
  await call("again");
  await page.press("Escape");
  await page.shows("not authentic", "#calls");
  await page.press("ArrowUp");
  await page.press("Enter");
  await page.shows("do not rely on this response", "#call");
  await page.send("Fetch.disable");

  await page.run("location.hash = '#/targets'");
  await page.shows("returns the body", "#view");
  await page.run("location.hash = '#/node'");
  await page.shows("Your identity", "#view");

  // A link lets one browser in, once.
  await page.send("Page.navigate", { url: "about:blank" });
  await page.send("Page.navigate", { url: link });
  await page.shows("This link was already used", "#notice");
} finally {
  await page.close();
}
