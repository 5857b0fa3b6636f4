// Opens a page, and acts on it as its user does.
import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { open } from "./chromium.mjs";

export const MARKUP = "</pre><img src=x onerror=alert(1)> &amp; <b>bold</b>";

export async function visit(url, browser) {
  const page = await open("about:blank", browser), find = selector => `document.querySelector(${JSON.stringify(selector)})`;
  // Violations of the policy, and exceptions.
  const incidents = [];
  page.on("Log.entryAdded", ({ entry }) => entry.source === "network" || incidents.push(entry.text));
  page.on("Runtime.exceptionThrown", ({ exceptionDetails }) => incidents.push(exceptionDetails.exception?.description));
  for (const domain of ["Log", "Runtime"]) await page.send(`${domain}.enable`);
  const load = (method, parameters) => new Promise((resolve, reject) => {
    // The events of the first, empty page may still be on their way.
    page.on("Page.frameNavigated", ({ frame }) => (frame.url !== "about:blank" || parameters?.url === frame.url) && page.on("Page.loadEventFired", resolve));
    page.send(method, parameters).then(({ errorText }) => errorText && reject(Error(errorText)), reject);
  });
  const user = {
    ...page,
    navigate: to => load("Page.navigate", { url: to }),
    reload: () => load("Page.reload"),
    go: place => page.run(`location.hash = ${JSON.stringify(`#/${place}`)}`),
    click: selector => page.send("Runtime.evaluate", { expression: `${find(selector)}.click()`, userGesture: true })
      .then(({ exceptionDetails }) => assert.equal(exceptionDetails, undefined, selector)),
    texts: selector => page.run(`Array.from(document.querySelectorAll(${JSON.stringify(selector)}), it => it.textContent)`),
    set: (selector, value) => page.run(
      `Object.assign(${find(selector)}, { value: ${JSON.stringify(value)} }).dispatchEvent(new Event("input", { bubbles: true }))`),
    async submit(value) {
      await user.set("#view form input", value);
      await page.run(`${find("#view form")}.requestSubmit()`);
    },
    // Moves the mouse to the start of an element, and returns that place.
    async pointAt(selector) {
      const place = await user.placeOf(selector);
      if (place) await page.send("Input.dispatchMouseEvent", { type: "mouseMoved", ...place });
      return place;
    },
    // Returns a place at the start of an element, or null if it is not shown.
    placeOf: selector => page.run(`(element => {
      if (!element?.checkVisibility()) return null;
      element.scrollIntoView({ block: "nearest" });
      const { left, top, width, height } = element.getBoundingClientRect();
      return { x: left + Math.min(16, width / 2), y: top + height / 2 };
    })(${find(selector)})`),
    // Presses and releases the mouse, or a finger, without a pause. Returns whether the element is shown.
    async tap(selector, { isTouch = false, modifiers = 0 } = {}) {
      const place = await (isTouch ? user.placeOf(selector) : user.pointAt(selector));
      if (!place) return false;
      if (isTouch) await Promise.all([[place], []].map(touchPoints => page.send("Input.dispatchTouchEvent", { type: touchPoints.length > 0 ? "touchStart" : "touchEnd", touchPoints })));
      else await Promise.all(["mousePressed", "mouseReleased"].map(type => page.send("Input.dispatchMouseEvent", { type, button: "left", clickCount: 1, modifiers, ...place })));
      return true;
    },
    // Types over the text of the field that has the focus.
    async type(text) {
      await page.send("Input.dispatchKeyEvent", { type: "rawKeyDown", key: "a", modifiers: 2, commands: ["selectAll"] });
      if (!text) await page.press("Backspace");
      await Promise.all([...text].flatMap(key => [{ type: "keyDown", text: key }, { type: "keyUp" }].map(event => page.send("Input.dispatchKeyEvent", { key, ...event }))));
    },
    // Clicks, and returns the bytes of the download, with its `name`.
    async download(selector, click = user.click) {
      const downloadPath = mkdtempSync(join(tmpdir(), "download-"));
      try {
        await page.send("Browser.setDownloadBehavior", { behavior: "allowAndName", downloadPath, eventsEnabled: true });
        const ended = new Promise(resolve => page.on("Browser.downloadProgress", it => it.state === "inProgress" || resolve(it)));
        const begun = new Promise(resolve => page.on("Browser.downloadWillBegin", resolve));
        await click(selector);
        const bytes = readFileSync(join(downloadPath, (await ended).guid));
        return Object.defineProperty(bytes, "name", { value: (await begun).suggestedFilename });
      } finally {
        rmSync(downloadPath, { recursive: true });
      }
    },
    // Checks for incidents, for text that became markup, and that the view fits a phone.
    async assertSound() {
      assert.deepEqual(await user.texts("img, pre b, dd b, td b b"), []);
      await page.send("Emulation.setDeviceMetricsOverride", { width: 390, height: 800, deviceScaleFactor: 1, mobile: false });
      assert.ok(await page.run("document.documentElement.scrollWidth <= 390"), `${await page.run("location.hash")} is too wide`);
      await page.send("Emulation.clearDeviceMetricsOverride");
      assert.deepEqual(incidents, []);
    },
  };
  await user.navigate(url).catch(async error => {
    await page.close();
    throw error;
  });
  return user;
}

export function assertHas(text, ...parts) {
  for (const part of parts) assert.ok(text.includes(part), `"${part}" is not in:\n${text}`);
}
