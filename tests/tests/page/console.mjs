// The console in a browser: console.mjs SCENARIO PROGRAMS PORT CONSOLE-PORT [PROVIDER]
// With SHOTS set, it saves a screenshot of each checked view in that folder.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";

import { startScene } from "./console_scene.mjs";
import { openVerifier } from "./offline_page.mjs";
import { MARKUP, visit } from "./user.mjs";

const [scenario, programs, port, consolePort, provider] = process.argv.slice(2);
// Only require() searches NODE_PATH.
const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const issuer = `[[issuer]]\nname = "corp"\niss = "${provider}"\njwks = "${provider}/jwks"\naudience = "cmtp-node-1"\nalgorithms = ["RS256"]
groups = "groups"\nconsole-client = "console"\nscopes = ["groups"]\n`;
const routes = `[[route]]\napi = "llm"\nto = "UPSTREAM"\npublic = ["llm.localhost"]\nexternal = true
[[route]]\napi = "tools"\nto = "UPSTREAM"\npublic = ["tools.localhost"]\nmcp = "/mcp"\n`;
const scene = await startScene(programs, { port, consolePort, config: `[https]\nrate = 1000\n${{ provider: issuer, agent: routes }[scenario] ?? ""}` });
const [acme, other] = ["acme", "other"].map(name => scene.cmtpd("api-key", "add", name, "--for", "orders"));
const home = `http://127.0.0.1:${consolePort}/`;
const user = await visit(["support", "agent", "trace"].includes(scenario) ? scene.cmtpd("console") : home);

async function checkView(name) {
  await user.run(`typeof axe === "object" || (() => { ${axe} })()`);
  for (const [scheme, width] of [["light", 1360], ["dark", 1360], ["light", 390]]) {
    await user.send("Emulation.setEmulatedMedia", { features: [{ name: "prefers-color-scheme", value: scheme }, { name: "prefers-reduced-motion", value: "reduce" }] });
    await user.send("Emulation.setDeviceMetricsOverride", { width, height: 860, deviceScaleFactor: 1, mobile: false });
    if (process.env.SHOTS) writeFileSync(join(process.env.SHOTS, `${name}-${scheme}-${width}.png`), (await user.send("Page.captureScreenshot")).data, "base64");
    const serious = await user.run(`axe.run({ preload: false, resultTypes: ["violations"] }).then(it => it.violations
      .filter(it => ["serious", "critical"].includes(it.impact)).map(it => it.id + ": " + it.nodes[0].html + " " + it.nodes[0].failureSummary))`);
    assert.deepEqual(serious, [], `${name}, ${scheme}, ${width} px`);
  }
  await user.assertSound();
  await user.send("Emulation.setDeviceMetricsOverride", { width: 1360, height: 860, deviceScaleFactor: 1, mobile: false });
}

async function filter(values) {
  for (const [name, value] of Object.entries(values)) await user.run(`document.forms.filters.elements.${name}.value = ${JSON.stringify(value)}`);
  await user.run("document.forms.filters.requestSubmit()");
}

const scenarios = {
  async support() {
    await user.shows(`https://localhost:${port}/`, "#end");
    assert.equal(await user.run("location.hash"), "#/orders");
    await user.shows("Live", "#live");
    await checkView("empty");
    const wanted = await scene.call(acme, "POST", "/v1/orders", { customer: "Jana Müller", order: "A-4711", note: MARKUP });
    await user.shows("api_key/acme", "#calls ol");
    await scene.call(other, "POST", "/v1/orders", { order: "A-4711" });
    await scene.call(acme, "GET", "/v1/shipments/9?note=%3Cimg/src=x%3E");
    for (let id = 0; id < 55; id++) await scene.call(acme, "GET", `/v1/orders/${id}`);
    await user.shows("58 calls.", "#end");

    // New calls wait while the user reads older ones.
    await user.run("scrollTo(0, 900)");
    await scene.call(other, "GET", "/v1/orders/404");
    await user.shows("1 new call", "#waiting");
    assert.equal((await user.texts("#calls li")).length, 58);
    await user.click("#waiting");
    await user.shows("404", "#calls li");
    await user.reload();
    await user.shows("59", "#chart .calls dd");
    await user.shows("Show older calls", "#end");
    await user.click("#end button");
    await user.shows("59 calls.", "#end");
    await checkView("list");

    await filter({ text: "a-4711", user: "acme" });
    await user.shows("1 call.", "#end");
    await user.run(`document.querySelector("#calls li a").focus()`);
    await user.press("Enter");
    assert.ok((await user.shows("Jana Müller", "#call .response")).includes(MARKUP));
    await user.reload();
    await user.shows("Jana Müller", "#call");
    await checkView("call");
    const proof = await user.download("#call .primary");
    writeFileSync(scene.file("call.cmtp"), proof);
    assert.ok((await user.run(`document.querySelector("#check").innerHTML`)).includes(createHash("sha256").update(proof).digest("hex").slice(-8)));
    assert.deepEqual(await user.run(`[...document.querySelectorAll("#call .menu button")].map(it => it.textContent)`), ["Proof of inclusion in the log"]);
    await user.press("Escape");
    await filter({ text: `https://localhost:${port}${wanted["cmtp-proof"]}`, user: "" });
    await user.shows("POST /v1/orders", "#calls ol");
    assert.equal(await user.run("location.hash"), `#/orders?id=${wanted["cmtp-message-id"].replaceAll("-", "")}`);
    await filter({ text: "", status: "400-599" });
    await user.shows("2 calls.", "#end");
    assert.equal((await user.download("#csv")).toString().trim().split("\n").length, 3);
    await user.shows("Errors", "#chart");
    await user.run(`document.querySelector("#chart a").dispatchEvent(new MouseEvent("click"))`);
    await user.shows("Selected period", "#chart");

    await user.click("#apis a:last-child");
    await user.shows("Searched orders · user=api_key/acme · text=a-4711", "#calls ol");
    await filter({ text: wanted["cmtp-message-id"] });
    assert.ok((await user.shows("Opened a call of orders · user=api_key/acme", "#calls ol")).includes("console/owner"));

    scene.cmtp("verify", "--page", scene.file("verify.html"));
    const verifier = await openVerifier(scene.file("verify.html"));
    try {
      await verifier.choose(scene.file("call.cmtp"));
      assert.equal((await verifier.enter("node", scene.cmtpd("did"))).verdict, "authentic");
    } finally {
      await verifier.close();
    }
  },

  async customer() {
    for (const key of [acme, other, acme]) await scene.call(key, "GET", "/v1/orders/7");
    const logIn = async key => {
      await user.set("#login input", key);
      await user.click("#login form button");
    };
    await user.shows("Log in with the key");
    await checkView("login");
    await logIn(`${acme.slice(0, -4)}0000`);
    await user.shows("does not know the API key", "#notice");
    scene.cmtpd("policy", "allow", "console/orders/my", "--group", "api_key/orders");
    await logIn(` ${acme} `);
    await user.shows("Since your key was added", "#scope");
    await filter({ period: "30d" });
    await user.shows("2 calls. There are no older ones that match.", "#end");
    assert.deepEqual(await user.texts("#apis a"), ["orders"]);
    const names = (await user.download("#zip")).toString("latin1").match(/[0-9a-f-]{36}\.\d+\.cmtp/g);
    assert.equal(new Set(names).size, 2);
    scene.cmtpd("api-key", "remove", "acme");
    await user.shows("Log in with the key");
    assert.deepEqual([await user.texts("#calls li"), await user.run("sessionStorage.length")], [[], 0]);
  },

  async agent() {
    const [llm, tools] = ["llm", "tools"].map(api => scene.cmtpd("api-key", "add", "bot", "--for", api));
    // The tool's calls fill more than a page, so the model's first call must wait for their second page.
    const expected = [];
    for (let step = 0; step < 56; step++) {
      const isModel = [0, 30, 54].includes(step);
      if (isModel) await scene.call(llm, "POST", "/v1/chat/completions", { messages: [] }, "llm.localhost");
      else await scene.call(tools, "POST", "/mcp", { jsonrpc: "2.0", id: 1, method: "tools/call", params: { name: "search" } }, "tools.localhost");
      expected.unshift(isModel ? "POST llm/v1/chat/completions" : "POST tools/mcp/tools/call/search");
    }
    await scene.call(acme, "GET", "/v1/orders/7");
    await user.shows("All APIs", "#apis");
    await user.go("*?user=api_key/bot");
    await user.shows("tools/mcp", "#calls ol");
    await user.shows("older", "#end");
    const first = await user.texts("#calls .line");
    assert.deepEqual(first, expected.slice(0, first.length));
    // On a busy machine, a page may end early, so that the list already has all calls.
    if (first.length < expected.length) await user.click("#end button");
    await user.shows("56 calls.", "#end");
    assert.deepEqual(await user.texts("#calls .line"), expected);

    await user.click("#calls li:nth-child(2) a");
    await user.shows("Let me search.", "#call .response");
    await user.click("#calls li a");
    await user.reload();
    await user.shows("tool result", "#call .response");
    await filter({ text: "let me search" });
    await user.shows("3 calls.", "#end");
    await checkView("all");
  },

  async trace() {
    const [did] = /did:key:\w+/.exec(scene.cmtp("id", "new"));
    scene.cmtpd("policy", "allow", "orders", "--as", did);
    const traced = ["-H", "traceparent: 00-0af7651916cd43dd8448eb211c80319c-00ad6b7169203331-01"];
    await scene.callNatively("0xS:orders:v1:orders:7", ...traced);
    await scene.callNatively("0xS:time");
    await user.shows("Other targets", "#apis");
    await user.go("_other");
    await user.shows("0xS:time", "#calls ol");
    await filter({ user: did });
    await user.shows("1 call. There are no older ones that match.", "#end");
    await scene.callNatively("0xS:echo", "--data", MARKUP, ...traced);
    assert.ok((await user.shows("0xS:echo", "#calls li")).includes(did));
    await user.click("#calls li a");
    await user.shows("0 origin", "#call .card");
    await checkView("layers");

    await user.click("#call .trace");
    await user.shows("Callers chose this link", "#notes");
    await user.shows("2 calls.", "#end");
    assert.deepEqual(await user.texts("#calls .line"), ["0xS:echo", "GET orders/v1/orders/7"]);
    await user.click("#calls li:last-child a");
    await user.shows("shipped", "#call .response");
    await checkView("trace");
  },

  async provider() {
    await scene.call(acme, "GET", "/v1/orders/7");
    await scene.call(acme, "GET", "/v1/orders/404");
    scene.cmtpd("policy", "allow", "console/orders", "--group", "corp/editors");
    await user.go("orders?status=4xx");
    await user.shows("Log in with corp");
    await user.click("#providers button");
    const shows = (...all) => user.shows(...all).catch(error => (/navigated|context/.test(error.message) ? shows(...all) : Promise.reject(error)));
    await shows("Sign-in");
    await user.run(`document.querySelector("[name=login]").value = document.querySelector("[name=password]").value = "ada"`);
    await user.click("button[type=submit]");
    await shows("Authorize");
    await user.click("button[type=submit]");
    await shows("corp/ada", "#account");
    await user.shows("1 call.", "#end");
    assert.equal(await user.run("location.href"), `${home}#/orders?status=4xx`);
    assert.deepEqual(await user.texts("#apis a"), ["orders"]);
    await user.navigate(`${home}?code=stolen&state=forged`);
    await user.shows("began in another tab", "#notice");
  },
};

try {
  await scenarios[scenario]();
} finally {
  await user.close();
}
process.exit();
