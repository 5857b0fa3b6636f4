// The console in a browser: console.mjs SCENARIO PROGRAMS PORT CONSOLE-PORT [PROVIDER]
// With SHOTS set, it saves a screenshot of each checked view in that folder.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";

import { PDF, UPGRADE, startScene } from "./console_scene.mjs";
import { openVerifier } from "./offline_page.mjs";
import { MARKUP, visit } from "./user.mjs";

const [scenario, programs, port, consolePort, provider] = process.argv.slice(2);
// Only require() searches NODE_PATH.
const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const issuer = `[[issuer]]\nname = "corp"\niss = "${provider}"\njwks = "${provider}/jwks"\naudience = "cmtp-node-1"\nalgorithms = ["RS256"]
groups = "groups"\nconsole-client = "console"\nscopes = ["groups"]\n`;
const routes = `[[route]]\napi = "llm"\nto = "UPSTREAM"\npublic = ["llm.localhost"]\nexternal = true
[[route]]\napi = "tools"\nto = "UPSTREAM"\npublic = ["tools.localhost"]\nmcp = "/mcp"\n`;
const scene = await startScene(programs, { port, consolePort, config: `[https]\nrate = 10000\n${{ provider: issuer, agent: routes, pasted: routes }[scenario] ?? ""}` });
const [acme, other] = ["acme", "other"].map(name => scene.cmtpd("api-key", "add", name, "--for", "orders"));
const home = `http://127.0.0.1:${consolePort}/`;
const user = await visit(["customer", "provider", "chart", "outdated"].includes(scenario) ? home : scene.cmtpd("console"));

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

async function search(text) {
  await user.tap("[name=text]");
  await user.type(text);
  await user.press("Enter");
}

// Waits as long as the search takes.
async function searched(result) {
  while ((await user.texts("#end"))[0].endsWith("…")) await setTimeout(100);
  await user.shows(result, "#end");
}

async function logIn(key) {
  await user.set("#login input", key);
  await user.click("#login form button");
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
    assert.match((await user.download("#csv")).toString(), /^.*\r\n("20.*\r\n){2}$/);
    await user.shows("Errors", "#chart");
    await user.run(`document.querySelector("#chart a").dispatchEvent(new MouseEvent("click"))`);
    await user.shows("Selected period", "#chart");

    await user.click("#apis a:last-child");
    await filter({ period: "" });
    // On a slow machine, a search takes further requests.
    const search = await user.shows("search=a-4711", "#calls ol");
    assert.match(search, /Asked for a search (\(and \d+ further requests?\) )?orders · user=api_key\/acme · search=a-4711/);
    await filter({ text: wanted["cmtp-message-id"] });
    assert.ok((await user.shows("Asked for a call orders · user=api_key/acme", "#calls ol")).includes("console/owner"));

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

  async mixed() {
    const total = Number(process.env.CALLS);
    await scene.call(acme, "POST", "/v1/orders", { order: "ORD-0471" });
    let made = 0;
    await Promise.all(Array.from({ length: 16 }, async () => {
      for (let at = made++; at < total; at = made++) {
        const key = at % 3 ? acme : other;
        if (at % 10 === 0) await scene.send(key, "GET", `/v1/invoices/${at}.pdf`);
        else if (at % 2) await scene.call(key, "GET", `/v1/orders/${at + 5000}`);
        else await scene.call(key, "POST", "/v1/orders", { order: `ORD-${at + 5000}`, email: `buyer${at}@example.org`, note: "tea ".repeat(at % 200) });
      }
    }));
    await user.reload();
    await user.shows("Show older calls", "#end");
    await search("ord-0471");
    await searched("1 call.");
    await user.shows("The search matches whole words", "#notes");
    await user.shows(`${(total / 10).toLocaleString("en")} calls could not be fully searched`, "#unsearched");
    assert.deepEqual(await user.texts("#calls .line, #unsearched li"), ["POST /v1/orders"]);
    await user.tap("#unsearched summary");
    await user.shows("a body has a PDF", "#unsearched ul");
    assert.ok((await user.texts("#unsearched li:not(.more)")).every(it => /invoices.*a body has a PDF/.test(it)));
    await checkView("unsearched");
    assert.match((await user.download("#csv")).toString(), new RegExp(`^.*\r\n"20.*\r\n,+"the search matches whole words.*\r\n,+"masked passwords.*\r\n,+"calls that were not fully searched, and may match: ${total / 10}"\r\n$`));

    // [LOK-8] The first page of many matches has not counted the older calls.
    await search("tea");
    await searched("Show older calls");
    await user.shows("At least", "#unsearched");
    await user.shows("Older calls have not been searched yet", "#notes");

    // The test holds the search's first page back.
    await user.send("Fetch.enable", { patterns: [{ urlPattern: "*/calls?*" }] });
    await search("absent");
    await user.shows("Searching…", "#end");
    await user.tap("#end button");
    await user.shows("Stopped, so older calls may match", "#end");
    await user.send("Fetch.disable");
    await user.tap("#end button");
    await searched("No match in the calls that could be searched");
  },

  async bodies() {
    const photo = Buffer.from("\xff\xd8\xff\xe0\0\x10JFIF\0 not--b a boundary", "latin1");
    const part = (headers, content) => [Buffer.from(`--b\r\ncontent-disposition: form-data; ${headers}\r\n\r\n`), Buffer.from(content), Buffer.from("\r\n")];
    const form = Buffer.concat([...part('name="claim"', `Zoë's lamp ${MARKUP}`), ...part('name="photo"; filename="lamp.jpg"\r\ncontent-type: image/jpeg', photo), Buffer.from("--b--\r\n")]);
    const page = "<script>document.title = 'ran'</script>";
    const echo = (path, type, body) => scene.send(acme, "POST", `/echo/${path}`, { "content-type": type }, body);
    await echo("claim", "multipart/form-data; boundary=b", form);
    await echo("form", "application/x-www-form-urlencoded", "name=Zo%C3%AB+M%C3%BCller&email=zoe%40example.com");
    await echo("grpc", "application/grpc-web+proto", Buffer.from("\0\0\0\0\x0d\x08\x96\x01\x12\x08ORD-grpc", "latin1"));
    await echo("page", "text/html", page);
    await echo("large", "text/plain", `${"tea ".repeat(200_000)}ORD-large ${"tea ".repeat(100_000)}`);
    await scene.send(acme, "GET", "/v1/invoice.pdf");
    await scene.send(acme, "GET", "/feed", UPGRADE);
    await scene.send(acme, "POST", "/drop", {}, "pay");
    const open = async (words, path) => {
      await user.go("orders");
      await search(words);
      await user.shows("1 call.", "#end");
      await user.tap("#calls li a");
      await user.shows(path, "#call h1");
    };

    await open("zoë's lamp", "/echo/claim");
    assert.ok((await user.shows('filename="lamp.jpg"', "#call .request")).includes(MARKUP));
    assert.deepEqual(await user.texts("#call .request .part mark"), ["Zoë's", "lamp", "lamp"]);
    assert.deepEqual(await user.texts("#call .matches"), []);
    const saved = await user.download("#call .request [data-part='1'] .save");
    assert.deepEqual([saved, saved.name.split(".").at(-1)], [photo, "jpg"]);
    assert.deepEqual(await user.download("#call .request > .save"), form);
    await checkView("multipart");
    await open("Zoë Müller", "/echo/form");
    assert.deepEqual(await user.texts("#call .request .body dd"), ["Zoë Müller", "zoe@example.com"]);
    await open("ORD-grpc", "/echo/grpc");
    await user.shows('1: 150\n2: "ORD-grpc"', "#call .response");
    await open("invoice", "/v1/invoice.pdf");
    await user.shows("%PDF-1.7", "#call .response");
    const invoice = await user.download("#call .response > .save");
    assert.deepEqual([invoice, invoice.name.split(".").at(-1)], [PDF, "pdf"]);
    await open("document.title", "/echo/page");
    const text = await user.download("#call .response > .save");
    assert.deepEqual([text.toString(), text.name.split(".").at(-1)], [page, "txt"]);
    await open("ord-large", "/echo/large");
    assert.deepEqual(await user.texts("#call .matches mark"), ["ORD-large", "ORD-large"]);
    await user.shows("text/plain", "#call .request");
    await open("WS-1150", "/feed");
    assert.match(await user.shows("Message 151", "#call .matches"), /"order":"WS-1150"/);
    await checkView("conversation");

    // The warning does not depend on the call's row.
    await open("/drop", "/drop");
    await user.go(`${(await user.run("location.hash")).slice(2).replace("text=%2Fdrop", "text=absent")}`);
    await user.reload();
    await user.shows("may have taken effect", "#call");
  },

  async pasted() {
    const order = "019ca8bb-5a38-7c41-9f0e-3d1c6b7a2e55";
    const wanted = await scene.call(acme, "POST", "/v1/orders/77/notes", { order });
    await scene.call(other, "GET", "/v1/orders/78");
    for (const text of [order, wanted["cmtp-message-id"], `${wanted["cmtp-message-id"]}.7.cmtp`]) {
      await search(text);
      await user.shows("1 call.", "#end");
      assert.deepEqual(await user.texts("#calls .line"), ["POST /v1/orders/77/notes"]);
    }
    await search(`${wanted["cmtp-proof"]} notes`);
    assert.ok(!(await user.run("location.hash")).includes(wanted["cmtp-proof"].slice(-12)));
    await search("");
    for (const [path, shown] of [
      ["orders/v1/orders/77", "1 call."], [`https://localhost:${port}/v1/orders/77/notes`, "1 call."], ["POST orders/v1/orders/77/notes", "1 call."],
      ["0xSW:orders:v1:orders:77:notes", "1 call."], ["/v1/orders/{id}", "2 calls."], ["/v1/ord*", "one whole segment"], ["/v1/orders?page=2", "takes no query"],
    ]) {
      await user.tap("[name=path]");
      await user.type(path);
      await user.press("Enter");
      await user.shows(shown, "#end");
    }

    // A month in the address stays, and another API's tab keeps the filters.
    await user.go("orders?since=2020-12&status=4xx");
    await filter({ user: "acme" });
    await user.tap("#apis [href^='#/llm']");
    await user.shows("Calls to llm", "#console h1");
    assert.equal(await user.run("location.hash"), "#/llm?user=api_key%2Facme&since=2020-12-01&status=4xx");
    await user.shows("over a rate limit (429)", "#chart");
    scene.cmtpd("erase", "--user", "api_key/other", "--forget", "--yes");
    await user.shows("Load again", "#end");
    await user.go("llm?text=tea");
    await user.shows("Erased and expired calls are never listed", "#notes");
  },

  async looks() {
    const call = await scene.call(acme, "GET", "/v1/orders/7");
    await scene.call(acme, "GET", "/v1/orders/8");
    scene.cmtpd("policy", "allow", "console/orders/my", "--group", "api_key/orders");
    const namesake = scene.cmtpd("api-key", "add", "other", "--for", "console", "--group", "console");
    const look = (key, path) => fetch(home + path, { headers: { authorization: `Bearer ${key}` } }).then(it => it.text());
    const { calls: [{ name }], cursor } = JSON.parse(await look(namesake, "orders/calls?limit=1"));
    for (let page = 0; page < 3; page++) await look(namesake, `orders/calls?limit=1&cursor=${cursor}`);
    await look(namesake, `orders/calls?method=GET&cursor=${cursor}`);
    await look(namesake, "orders/proofs");
    await look(other, `orders/my/proofs/${name}`);
    await user.go("console?user=api_key/other");
    await user.shows("7 requests.", "#end");
    assert.deepEqual(await user.texts("#calls li:not([hidden]) :is(.result, .line, .user)"), [
      "Request", `Asked for a call orders · only their own · ${name}`, "api_key/other of orders",
      "Request", "Asked for a ZIP file orders", "api_key/other",
      "Request", "Asked for a list orders · method=GET", "api_key/other",
      "Request", "Asked for a list (and 3 further requests) orders", "api_key/other",
    ]);
    for (const text of ["acme", call["cmtp-message-id"]]) {
      await user.go("console");
      await search(text);
      await user.shows("Asked for a ZIP file orders · api_key/other", "#unsearched");
    }
    await checkView("looks");
  },

  async live() {
    await scene.call(acme, "GET", "/v1/orders/1");
    await user.shows("/v1/orders/1", "#calls ol");
    await user.shows("Errors", "#chart");
    await user.pointAt("#calls li a");
    await scene.call(acme, "GET", "/v1/orders/2");
    await user.shows("1 new call", "#waiting");
    assert.deepEqual(await user.texts("#calls .line"), ["GET /v1/orders/1"]);
    await user.pointAt("#console h1");
    await user.shows("/v1/orders/2", "#calls ol");

    // Seven tabs would need seven connections, if hidden ones kept their streams.
    const address = await user.run(`document.querySelector("#calls li a").href`);
    for (let count = 0; count < 7; count++) {
      await user.openTab(address);
      await user.shows("shipped", "#call");
      await user.shows("Live", "#live");
    }
    await user.click("#account button");
    const shows = () => user.shows("Log in with the key").catch(error => (/navigated|context/.test(error.message) ? shows() : Promise.reject(error)));
    await shows();
  },

  async outdated() {
    const erase = name => scene.cmtpd("erase", "--user", `api_key/${name}`, "--redact", "--yes");
    const permit = (...more) => scene.cmtpd("policy", "allow", "console/orders", "--group", "api_key/desk", ...more);
    const assertGone = async text => assert.ok(!(await user.run("document.body.innerHTML")).includes(text), text);
    const erased = await scene.call(acme, "POST", "/v1/orders", { customer: "Jana" });
    await scene.call(other, "GET", "/v1/orders/8");
    await scene.call(scene.cmtpd("api-key", "add", "third", "--for", "orders"), "GET", "/v1/orders/9");
    permit();
    await user.send("Emulation.setDeviceMetricsOverride", { width: 1360, height: 860, deviceScaleFactor: 1, mobile: false });
    await user.shows("Log in with the key");
    await logIn(scene.cmtpd("api-key", "add", "clerk", "--for", "console", "--group", "desk"));
    await user.shows("3 calls.", "#end");
    await user.go("_other");
    await user.shows("You can't see the calls in the tab Other targets", "#notice");

    // Each Enter is one search, whether or not the text has changed.
    await user.go("orders");
    await user.shows("3 calls.", "#end");
    const searches = [];
    user.on("Network.requestWillBeSent", ({ request: { url } }) => /calls\?.*search=orders&/.test(url) && !url.includes("cursor=") && searches.push(url));
    await user.send("Network.enable");
    for (const count of [1, 2]) {
      await search("orders");
      await user.shows("3 calls.", "#end");
      assert.equal(searches.length, count);
    }

    // The test keeps the news of the erasure from the page at first.
    await user.click("#calls li:last-child a");
    await user.shows("Jana", "#call");
    const held = new Promise(resolve => user.on("Fetch.requestPaused", resolve));
    await user.send("Fetch.enable", { patterns: [{ urlPattern: "*/session?*" }] });
    await held;
    erase("acme");
    await user.click("#call .primary");
    await user.shows("was erased", "#notice");
    await user.send("Fetch.disable");
    await user.shows("may have been erased", "#call");
    for (const text of ["Jana", "acme", "Live"]) await assertGone(text);
    assert.equal(searches.length, 2);
    await user.click("#end button");
    await user.shows("2 calls.", "#end");
    await user.shows("was erased", "#call");
    await search(erased["cmtp-proof"]);
    await user.shows("A call with this ID was erased", "#end");

    // A list that names nobody is loaded again.
    await search("");
    await user.shows("2 calls.", "#end");
    erase("other");
    await user.shows("1 call.", "#end");
    await user.click("#calls li a");
    // Late news of that erasure closes the call, until the user loads it again.
    const reloading = await user.run(`setInterval(() => document.querySelector("#call")?.textContent.includes("may have been erased")
      && document.querySelector("#end button")?.click(), 200)`);
    await user.shows("shipped", "#call");
    await user.run(`clearInterval(${reloading})`);
    permit("--remove");
    await user.shows("No policy lets", "#notice");
    for (const text of ["shipped", "third", "/v1/orders/9"]) await assertGone(text);
    permit();
    await user.shows("shipped", "#call");
    await user.assertSound();
  },

  async chart() {
    await scene.call(acme, "GET", "/v1/orders/7");
    scene.cmtpd("policy", "allow", "console/orders/usage", "--group", "api_key/billing");
    await user.shows("Log in with the key");
    await logIn(scene.cmtpd("api-key", "add", "clerk", "--for", "console", "--group", "billing"));
    await user.shows("1", "#chart .calls dd");
    assert.deepEqual(await user.run(`["#calls", "#csv", "#zip", "#notice", "[name=text]"].filter(it => document.querySelector(it).checkVisibility())`), []);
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
    const [caller, , duration] = await user.texts("#call .meta dd");
    assert.deepEqual([caller, duration], [did, (await user.texts("#calls .took"))[0]]);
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
