// A node with the configuration of the guide, a server for the example page, and a customer in Chromium.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, existsSync, mkdtempSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createServer as createSecureServer } from "node:https";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { extname, join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";

import { assertHas, visit } from "../../tests/page/user.mjs";

export const ROOT = fileURLToPath(new URL("../../..", import.meta.url));
export const ORIGIN = "http://localhost:8000";
const TYPES = { ".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".wasm": "application/wasm", ".txt": "text/plain" };
const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const PATIENCE_MS = 180_000;

// Returns the one block of a page of the manual that has this text.
export function block(page, text) {
  const blocks = Array.from(readFileSync(join(ROOT, "docs", page), "utf8").matchAll(/^```\w+\n(.*?)^```/gms), it => it[1]);
  const found = blocks.filter(it => it.includes(text));
  assert.equal(found.length, 1, text);
  return found[0];
}

export async function until(what, condition) {
  for (const deadline = Date.now() + PATIENCE_MS; Date.now() < deadline; await pause(100)) {
    const result = await condition();
    if (result) return result;
  }
  throw Error(`timed out until ${what}`);
}

export class Shop {
  folder = mkdtempSync(join(tmpdir(), "shop-"));
  // The path and the compressed size of each file that was sent.
  served = [];
  // Runs before each response.
  hold = async () => {};
  #process;

  // `configure` changes the node's configuration. With `host`, the site and the node have TLS.
  static async open(test, { configure = it => it, host } = {}) {
    const shop = new Shop(), site = shop.path("site");
    cpSync(join(ROOT, "cmtp-client/examples/web"), site, { recursive: true });
    cpSync(process.env.CMTP_WEB, join(site, "cmtp"), { recursive: true });
    writeFileSync(shop.path("shop.toml"), `http.listen = "127.0.0.1:9433"\n${configure(block("quic/browser.md", "[https]"))}`);
    if (host) {
      const request = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=shop -addext subjectAltName=DNS:${host}`;
      execFileSync("openssl", `${request} -out cert.pem -keyout key.pem`.split(" "), { cwd: shop.folder, stdio: "ignore" });
    }
    const server = host ? createSecureServer({ cert: shop.read("cert.pem"), key: shop.read("key.pem") }) : createServer();
    server.on("request", async (request, response) => {
      const path = new URL(request.url, ORIGIN).pathname.replace(/\/$/, "/index.html");
      await shop.hold(path);
      if (!existsSync(join(site, path))) return response.writeHead(404).end();
      const body = gzipSync(readFileSync(join(site, path)));
      shop.served.push({ path, bytes: body.length });
      response.writeHead(200, { "content-type": TYPES[extname(path)], "content-encoding": "gzip" }).end(body);
    });
    test.after(async () => {
      await shop.stop("SIGKILL");
      server.closeAllConnections();
      await new Promise(resolve => server.close(resolve));
    });
    await once(server.listen(8000, "127.0.0.1"), "listening");
    await shop.start();
    shop.did = shop.run("cmtpd", "did");
    shop.url = `cmtp://${shop.did}@${host ?? "localhost"}:8443`;
    writeFileSync(join(site, "node.txt"), `${shop.url}\n`);
    shop.run("cmtp", "id", "new", "--no-passphrase");
    shop.permit(shop.run("cmtp", "id", "show"));
    return shop;
  }

  path = name => join(this.folder, name);
  read = name => readFileSync(this.path(name), "utf8");

  get options() {
    return { cwd: this.folder, env: { PATH: `${process.env.CMTP_BIN}:${process.env.PATH}`, HOME: this.folder, CMTPD_DATA: this.path("data") } };
  }

  run(program, ...words) {
    return execFileSync(program, words, { ...this.options, encoding: "utf8", stdio: "pipe", timeout: PATIENCE_MS }).trim();
  }

  async start() {
    const log = openSync(this.path("node.log"), "w");
    this.#process = spawn("cmtpd", ["serve", "--config", "shop.toml"], { ...this.options, stdio: ["ignore", log, log] });
    await until("the node listens", () => {
      assert.equal(this.#process.exitCode, null, this.read("node.log"));
      return this.read("node.log").includes("cmtpd listens on");
    });
  }

  async stop(signal) {
    if (this.#process?.kill(signal)) await once(this.#process, "exit");
  }

  permit(did, targets = ["shop", "0xE:orders"]) {
    for (const target of targets) this.run("cmtpd", "policy", "allow", target, "--as", did, "--write");
  }

  // Publishes events over UDP, as another caller.
  publish(...events) {
    for (const event of events) this.run("cmtp", "pub", `cmtp://${this.did}@127.0.0.1/orders`, event, "--login");
  }

  // Returns what `cmtp verify` says about a proof of this caller.
  verify(proof, caller) {
    writeFileSync(this.path("order.cmtp"), proof);
    const verify = ["cmtp", "verify", "order.cmtp", "--pin", this.did];
    assertHas(this.run(...verify, "--json"), caller);
    return this.run(...verify);
  }

  countOrders() {
    return this.run("cmtp", "audit", "search", "data", "--target", "shop/**").split(":shop:orders:create").length - 1;
  }

  sessions() {
    return this.run("cmtpd", "sessions", "--json").split("\n").filter(Boolean).map(it => JSON.parse(it));
  }

  async countConnections() {
    const metrics = await (await fetch("http://127.0.0.1:9433/metrics")).text();
    return Number(/^cmtpd_connections(?:\{.*\})? (\d+)/m.exec(metrics)[1]);
  }
}

// Opens a browser with a new profile.
export async function customer(test, url = ORIGIN, { flags = [], preferences } = {}) {
  const page = await visit(url, { flags: ["--host-resolver-rules=MAP *.test 127.0.0.1", ...flags], preferences });
  test.after(page.close);
  const user = {
    ...page,
    async did() {
      await page.shows("You are logged in", "#account");
      return (await page.texts("#caller"))[0];
    },
    // Has the operator permit this browser's DID, and returns it.
    async join(shop) {
      const did = await user.did();
      await page.shows("403", "#feed-error");
      shop.permit(did);
      await page.tap("#follow");
      await page.shows("New orders appear here");
      return did;
    },
    async order(qty, note = "") {
      for (const [field, text] of [["#qty", `${qty}`], ["#note", note]]) {
        await page.tap(field);
        await page.type(text);
      }
      await page.tap("#send");
    },
    async ordered(qty, note) {
      await user.order(qty, note);
      await page.shows(`accepted your order of ${qty} box`, "#order-status");
      await until("the form is ready", () => page.run(`!document.querySelector("#send").ariaDisabled`));
    },
    saveProof: () => page.download("#proof", page.tap),
    // Waits for the last of these events, and checks that the page lists exactly these, in order.
    async lists(...events) {
      await page.shows(events.at(-1), "#feed li");
      assert.deepEqual((await page.texts("#feed span")).reverse(), events);
    },
    // Runs a function in the page, with the package and a connection of its own.
    script: (shop, body, ...values) => page.run(`import("./cmtp/web.js").then(async cmtp =>
      (${body})(cmtp, await cmtp.connect("${shop.url}", { login: true }), ...${JSON.stringify(values)}))`),
    // Checks the view's accessibility in both color schemes and on a phone.
    async check(name) {
      await page.run(`typeof axe === "object" || (() => { ${AXE} })()`);
      for (const [scheme, width] of [["light", 1000], ["dark", 1000], ["light", 390]]) {
        await page.send("Emulation.setEmulatedMedia", { features: [{ name: "prefers-color-scheme", value: scheme }] });
        await page.send("Emulation.setDeviceMetricsOverride", { width, height: 1000, deviceScaleFactor: 1, mobile: false });
        if (process.env.SHOTS) writeFileSync(join(process.env.SHOTS, `${name}-${scheme}-${width}.png`), (await page.send("Page.captureScreenshot")).data, "base64");
        const violations = await page.run(`axe.run({ preload: false }).then(it => it.violations.map(it => it.id + ": " + it.nodes[0].html))`);
        assert.deepEqual(violations, [], `${name}, ${scheme}, ${width} px`);
      }
      await page.assertSound();
    },
  };
  return user;
}
