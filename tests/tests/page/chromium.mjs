// Chromium without a window, by the DevTools protocol over a pipe.
import { spawn } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

export async function open(url, { flags = [], preferences } = {}) {
  const profile = mkdtempSync(join(tmpdir(), "chromium-"));
  if (preferences) {
    mkdirSync(join(profile, "Default"));
    writeFileSync(join(profile, "Default/Preferences"), JSON.stringify(preferences));
  }
  // As root it has no sandbox; it shows nothing but the page that is tested.
  const options = ["--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run",
    "--disable-background-networking", "--disable-component-update", "--remote-debugging-pipe", `--user-data-dir=${profile}`];
  const browser = spawn("chromium", [...options, ...flags], { stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"] });
  const [, , , toBrowser, fromBrowser] = browser.stdio;
  const waiting = new Map(), handlers = new Map();
  let session, number = 0, read = "";
  fromBrowser.setEncoding("utf8").on("data", data => {
    const messages = (read + data).split("\0");
    read = messages.pop();
    for (const { id, result, error, method, params } of messages.map(JSON.parse)) {
      if (method) handlers.get(method)?.(params);
      else if (error) waiting.get(id).reject(Error(error.message));
      else waiting.get(id).resolve(result);
    }
  });

  const send = (method, params = {}) => new Promise((resolve, reject) => {
    waiting.set(++number, { resolve, reject });
    toBrowser.write(JSON.stringify({ id: number, method, params, sessionId: session }) + "\0");
  });
  // The new tab is in front, and gets all further commands.
  const openTab = async to => {
    session = undefined;
    const { targetId } = await send("Target.createTarget", { url: "about:blank" });
    ({ sessionId: session } = await send("Target.attachToTarget", { targetId, flatten: true }));
    await send("Page.enable");
    await send("Page.navigate", { url: to });
  };
  await openTab(url);

  const page = {
    send,
    openTab,
    // Returns a function that sends the further commands to the current tab again.
    rememberTab: (tab = session) => () => void (session = tab),
    on: (method, handler) => handlers.set(method, handler),
    async run(expression) {
      const { result, exceptionDetails } = await send("Runtime.evaluate", { expression, awaitPromise: true, returnByValue: true });
      if (exceptionDetails) throw Error(exceptionDetails.exception?.description ?? exceptionDetails.text);
      return result.value;
    },
    // Until the page shows it: its text, or that of the element.
    async shows(text, selector = "body") {
      for (let tries = 0; tries < 600; tries++) {
        const shown = await page.run(`document.querySelector(${JSON.stringify(selector)})?.innerText ?? ""`);
        if (shown.includes(text)) return shown;
        await new Promise(resolve => setTimeout(resolve, 100));
      }
      throw Error(`${selector} does not show "${text}" but: ${await page.run("document.body.innerText")}`);
    },
    async press(key) {
      for (const type of ["rawKeyDown", "char", "keyUp"]) {
        const text = type === "char" && key === "Enter" ? "\r" : undefined;
        if (type !== "char" || text) await send("Input.dispatchKeyEvent", { type, key, code: key, windowsVirtualKeyCode: KEYS[key], text });
      }
    },
    async close() {
      const ended = new Promise(resolve => browser.once("exit", resolve));
      browser.kill();
      await ended;
      // Its children write there for a moment longer.
      for (let left = 50; ; left--) {
        try {
          return rmSync(profile, { recursive: true, force: true });
        } catch (error) {
          if (left === 0) throw error;
          await new Promise(resolve => setTimeout(resolve, 100));
        }
      }
    },
  };
  return page;
}

const KEYS = { Enter: 13, Escape: 27, ArrowUp: 38, ArrowDown: 40, Tab: 9, Backspace: 8, Home: 36, End: 35 };
