// Types, taps and goes back in a seeded order, and compares what the console's form shows with its list and its downloads:
//   console_random.mjs PROGRAMS PORT CONSOLE-PORT ROUNDS CLOCK-VARIABLE…
import assert from "node:assert/strict";
import { renameSync, writeFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";

import { startScene } from "./console_scene.mjs";
import { visit } from "./user.mjs";

const [programs, port, consolePort, rounds, ...variables] = process.argv.slice(2);
const environment = Object.fromEntries(variables.map(it => it.split("=")));
let seed = Number(process.env.SEED ?? 102);
const below = bound => (seed = seed * 48271 % 2147483647) % bound;
const pick = all => all[below(all.length)];

// No call is near the edge of a period such as "Last 7 days", but many are near midnight in UTC.
// Nor is one at a full minute, where a bar of the chart ends, because the node's clock is set only to the second.
const HOUR = 3_600_000, DAY = 24 * HOUR;
const now = Date.now(), midnight = now - now % DAY;
const times = [62, 45, 33, 20, 12, 3].flatMap(days => [-5, -0.5, 0.5, 9].map(hours => midnight - days * DAY + hours * HOUR + 20_000))
  .concat([5 * HOUR, 60_000].map(age => now - age - now % 60_000 + 20_000));
const setClock = time => {
  const file = environment.FAKETIME_TIMESTAMP_FILE;
  writeFileSync(`${file}.new`, `-${Math.max(0, Math.round((Date.now() - time) / 1000))}\n`);
  renameSync(`${file}.new`, file);
};
setClock(times[0] - HOUR);
const config = `[https]\nrate = 10000\n[[route]]\napi = "shop"\nto = "UPSTREAM"\npublic = ["shop.localhost"]\n`;
const scene = await startScene(programs, { port, consolePort, config, environment: { ...environment, RUST_LOG: "error" } });
const APIS = { orders: "localhost", shop: "shop.localhost" }, USERS = ["acme", "globex"], WORDS = ["oolong", "sencha", "assam"];
const keys = Object.fromEntries(Object.keys(APIS).flatMap(api => USERS.map(name => [api + name, scene.cmtpd("api-key", "add", name, "--for", api)])));
const calls = [];
for (const time of times) {
  setClock(time);
  for (const api of Object.keys(APIS)) {
    const name = pick(USERS), words = [pick(WORDS), pick(WORDS)];
    const [method, path, status] = pick([["POST", "/v1/orders", 201], ["POST", "/v1/refunds", 409], ["GET", "/v1/shipments/1", 503], ["GET", "/v1/orders/1.pdf", 200]]);
    const headers = await scene.call(keys[api + name], method, path, method === "POST" ? { words } : undefined, APIS[api]);
    calls.push({ id: headers["cmtp-message-id"], api, user: `api_key/${name}`, time, method, path, status, words: method === "POST" ? words : [] });
  }
}
setClock(Infinity);

const user = await visit(scene.cmtpd("console"));
const tap = selector => user.tap(selector, { isTouch: below(2) === 0 });
const typeInto = async (name, text) => (await tap(`[name=${name}]`)) && user.type(text);
// A list that opens is not part of the page, so the keys choose.
async function choose(name, keys) {
  await user.run(`document.forms.filters.elements["${name}"].focus()`);
  for (const key of keys) await user.press(key);
}
async function typeDate(name) {
  await choose("period", ["End"]);
  const [year, month, day] = new Date(pick(times) + below(2) * DAY).toISOString().split(/[-T]/);
  await typeInto(name, month + day + (below(8) === 0 ? year.slice(0, 2) : year));
  if (below(4) === 0) await typeInto(`${name}-time`, pick(["0100A", "1145P", "1145P", "03"]));
}
async function goBack() {
  const { currentIndex, entries } = await user.send("Page.getNavigationHistory");
  if (!entries[currentIndex - 1]?.url.includes("#/")) return;
  await user.run(`window.back = new Promise(resolve => addEventListener("popstate", () => resolve(), { once: true })); 0`);
  await user.send("Page.navigateToHistoryEntry", { entryId: entries[currentIndex - 1].id });
  await user.run("window.back");
}
const actions = {
  user: () => typeInto("user", pick([...USERS, "api_key/acme", ""])),
  text: () => typeInto("text", pick([...WORDS, "Oolong sencha", ""])),
  path: () => typeInto("path", pick(["/v1/orders", "/v1/refunds", "/v1", "", ""])),
  status: () => choose("status", ["Home", ...Array(below(5)).fill("ArrowDown")]),
  method: () => choose("method", ["Home", ...Array(below(3)).fill("ArrowDown")]),
  period: () => choose("period", ["Home", ...Array(below(7)).fill("ArrowDown")]),
  since: () => typeDate("since"),
  until: () => typeDate("until"),
  enter: async () => (await tap("[name=text]")) && user.press("Enter"),
  clear: () => tap("#clear"),
  tab: () => tap(`#apis [href^="#/${pick(Object.keys(APIS))}"]`),
  bar: () => tap("#chart a .target"),
  row: () => tap("#calls li a"),
  back: goBack,
  again: goBack,
};

// Returns the calls that a person would expect from the labels and the values on the screen, or null if those select nothing.
async function expected() {
  const form = await user.run(`Object.fromEntries([...document.querySelectorAll("#filters [name]")].filter(it => it.checkVisibility())
    .map(it => [it.name, it.validity.valid ? it.selectedOptions?.[0].text ?? it.value : null]))`);
  if (Object.values(form).includes(null)) return null;
  const today = new Date(), month = later => Date.UTC(today.getUTCFullYear(), today.getUTCMonth() + later);
  const typed = name => (form[name] ? Date.parse(`${form[name]}T${form[`${name}-time`] || "00:00"}Z`) : form[`${name}-time`] ? NaN : undefined);
  const [since = 0, until = Infinity] = {
    "All time": [], "Last hour": [today - HOUR], "Last 24 hours": [today - DAY], "Last 7 days": [today - 7 * DAY], "Last 30 days": [today - 30 * DAY],
    "This month": [month(0), month(1)], "Last month": [month(-1), month(0)], "Custom": [typed("since"), typed("until")],
  }[form.period];
  if (!(since < until)) return null;
  const [low, high] = { "Any": [0, 999], "Succeeded": [0, 399], "Failed": [400, 599], "4xx": [400, 499], "5xx": [500, 599] }[form.status];
  const [api] = await user.texts("#apis [aria-current]");
  const selected = calls.filter(call => call.api === api && call.time >= since && call.time < until && call.status >= low && call.status <= high
    && ["", call.user].includes(form.user) && ["Any", call.method].includes(form.method) && `${call.path}/`.startsWith(`${form.path}/`)
    && form.text.toLowerCase().split(" ").every(word => !word || call.words.includes(word)));
  return { ids: selected.map(it => it.id).sort(), owner: form.user.replace("/", "-") || "all-users" };
}

const idsIn = (text, pattern) => [...new Set([...text.matchAll(pattern)].map(([, id]) => id))].sort();
const seen = { invalid: 0, empty: 0, some: 0 };
try {
  await user.send("Emulation.setTimezoneOverride", { timezoneId: "America/Los_Angeles" });
  await user.send("Emulation.setDeviceMetricsOverride", { width: 1500, height: 900, deviceScaleFactor: 1, mobile: false });
  await user.send("Emulation.setTouchEmulationEnabled", { enabled: true });
  await user.shows("orders", "#apis");
  await user.go("orders");
  assert.notEqual(await user.run("new Date().getTimezoneOffset()"), 0);
  const done = [];
  for (let round = 0; round < Number(rounds); round++) {
    const names = [...(below(2) ? ["clear"] : []), ...Array.from({ length: 1 + below(4) }, () => pick(Object.keys(actions)))];
    done.push(names.join(" "));
    for (const name of names) await actions[name]();
    const buttons = below(2) ? ["#csv", "#zip"] : ["#zip", "#csv"];
    const isValid = Boolean(await expected());
    const files = {};
    for (const button of buttons) files[button] = isValid ? await user.download(button, tap) : await tap(button);
    const context = `after ${done.slice(-3).join("; ")}, at ${await user.run("location.hash")}`;
    if (!isValid) {
      await user.shows(".", "#end .failure");
      assert.deepEqual(await user.texts("#calls li, [aria-busy]"), [], context);
      seen.invalid++;
      continue;
    }
    const { ids, owner } = await expected();
    while ((await user.texts("#end"))[0].endsWith("…")) await setTimeout(20);
    assert.deepEqual({
      list: (await user.run(`Array.from(document.querySelectorAll("#calls ol li"), it => it.dataset.name.slice(0, 36))`)).sort(),
      csv: idsIn(files["#csv"].toString(), /^"20[^"]*","([^"]*)"/gm),
      zip: idsIn(files["#zip"].toString("latin1"), /([0-9a-f-]{36})\.\d+\.cmtp/g),
    }, { list: ids, csv: ids, zip: ids }, context);
    for (const { name } of Object.values(files)) assert.match(name, new RegExp(`_${owner}_(all-time|last-|from-|before-)`), context);
    seen[ids.length > 0 ? "some" : "empty"]++;
  }
  console.log(JSON.stringify(seen));
  assert.ok(seen.some > rounds / 4, "too few rounds have selected a call");
  await user.assertSound();
} finally {
  await user.close();
}
process.exit();
