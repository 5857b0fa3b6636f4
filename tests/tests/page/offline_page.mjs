// Opens verify.html from file:// with the network off, and operates its form.
import assert from "node:assert/strict";
import { accessSync } from "node:fs";
import { pathToFileURL } from "node:url";

import { open } from "./chromium.mjs";

export async function openVerifier(path) {
  // Chromium would show an error page, whose load is never awaited.
  accessSync(path);
  const page = await open("about:blank"), url = pathToFileURL(path).href;
  // Requests, violations of the policy, exceptions and dialogs.
  const incidents = [];
  // Chromium loads its own icon for a date field from a data URL.
  const isLocal = it => it === url || it.startsWith("data:image/svg+xml;base64,");
  page.on("Network.requestWillBeSent", ({ request }) => isLocal(request.url) || incidents.push(request.url));
  page.on("Log.entryAdded", ({ entry }) => incidents.push(entry.text));
  page.on("Runtime.exceptionThrown", ({ exceptionDetails }) => incidents.push(exceptionDetails.exception?.description));
  page.on("Page.javascriptDialogOpening", ({ message }) => {
    incidents.push(`dialog ${message}`);
    page.send("Page.handleJavaScriptDialog", { accept: false });
  });
  for (const domain of ["Network", "Log", "Runtime"]) await page.send(`${domain}.enable`);
  await page.send("Network.emulateNetworkConditions", { offline: true, latency: 0, downloadThroughput: -1, uploadThroughput: -1 });
  await new Promise(resolve => {
    page.on("Page.frameNavigated", ({ frame }) => frame.url === url && page.on("Page.loadEventFired", resolve));
    page.send("Page.navigate", { url });
  });
  const { result: fileInput } = await page.send("Runtime.evaluate", { expression: `document.getElementById("file")` });

  // Starts `act`, waits for the event that it causes, and returns the result of the check.
  async function after(event, act) {
    await page.run(`void (window.acted = new Promise(resolve => addEventListener("${event}", resolve, { once: true })))`);
    await act();
    return page.run(`acted.then(${readResult})`);
  }
  return {
    ...page,
    after,
    assertNoIncidents: () => assert.deepEqual(incidents, []),
    choose: (...files) => after("change", () => page.send("DOM.setFileInputFiles", { objectId: fileInput.objectId, files })),
    enter: (id, text) => after("input", () => page.run(
      `Object.assign(document.getElementById("${id}"), { value: ${JSON.stringify(text)} }).dispatchEvent(new Event("input", { bubbles: true }))`)),
  };
}

// Runs in the page.
async function readResult() {
  while (document.body.ariaBusy !== "false") {
    await new Promise(resolve => new MutationObserver((_, observer) => resolve(observer.disconnect())).observe(document.body, { attributes: true }));
  }
  const text = selector => document.querySelector(selector)?.innerText ?? "";
  return {
    verdict: document.querySelector("[data-verdict]")?.dataset.verdict ?? null,
    fault: text(".fault"),
    text: text("main"),
    summary: text(".summary"),
    request: text("#request"),
    response: text("#response"),
    conversation: text("#conversation"),
    withheld: text("#withheld"),
    foreign: document.querySelectorAll("main :is(script, img, iframe, a)").length,
  };
}
