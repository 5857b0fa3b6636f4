// Makes the README's screenshot from a day of calls: console_picture.mjs PROGRAMS VENV-BIN LIBFAKETIME FILE
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

import { startScene } from "./console_scene.mjs";
import { visit } from "./user.mjs";

const [programs, tools, library, output] = process.argv.slice(2);
const folder = mkdtempSync(join(tmpdir(), "clock-")), clock = join(folder, "time");
const setClock = minutesAgo => {
  writeFileSync(`${clock}.new`, `-${minutesAgo}m\n`);
  renameSync(`${clock}.new`, clock);
};
setClock(24 * 60);
const environment = { LD_PRELOAD: library, FAKETIME_TIMESTAMP_FILE: clock, FAKETIME_NO_CACHE: "1", FAKETIME_DONT_FAKE_MONOTONIC: "1", RUST_LOG: "error" };
const start = (program, ...words) => {
  const child = spawn(join(tools, program), words);
  process.on("exit", () => child.kill());
  return child;
};
const bus = "nats://127.0.0.1:14222";
start("nats-server", "--addr", "127.0.0.1", "--port", new URL(bus).port);
await once(start("python", fileURLToPath(new URL("orders_service.py", import.meta.url)), bus).stdout, "data");
const config = `bus = "${bus}"\n[https]\nrate = 10000\n[[route]]\napi = "shop"\nto = "nats:shop"\npublic = ["shop.localhost"]\n`;
const scene = await startScene(programs, { port: 18443, consolePort: 19435, config, environment });
const keys = ["acme", "billing", "northwind", "warehouse"].map(name => scene.cmtpd("api-key", "add", name, "--for", "shop"));
const order = { customer: "Jana Müller", items: [{ sku: "LAMP-2", count: 2 }], total: "118.00" };
let seed = 87;
const below = bound => (seed = seed * 48271 % 2147483647) % bound;
const usual = ["/orders/create", "/orders/update", "/stock/reserve", "/invoices/send"];
const call = (path = below(14) === 0 ? "/orders/refund" : usual[below(4)]) => scene.call(keys[below(4)], "POST", path, order, "shop.localhost");
for (let minutes = 24 * 60 - 10; minutes > 0; minutes -= minutes > 20 ? 10 : 1) {
  setClock(minutes);
  for (let left = minutes > 20 ? 2 + below(3) + Math.round(9 * Math.sin(Math.PI * minutes / 1700) ** 2) : 1; left > 0; left--) await call();
}
setClock(0);
scene.cmtpd("policy", "allow", "shop", "--as", /did:key:\w+/.exec(scene.cmtp("id", "new"))[0], "--write");
await call("/orders/refund");
await scene.callNatively("0xSW:shop:orders:create", "--data", JSON.stringify(order));
await call();

const user = await visit(scene.cmtpd("console"));
try {
  await user.shows("Live", "#live");
  await user.send("Emulation.setScrollbarsHidden", { hidden: true });
  await user.send("Emulation.setDeviceMetricsOverride", { width: 1360, height: 860, deviceScaleFactor: 1.5, mobile: false });
  await user.go("shop");
  await user.reload();
  await user.shows("Errors", "#chart");
  await user.shows("Live", "#live");
  await user.shows("Show older calls", "#end");
  await user.click("#calls li:nth-child(2) a");
  await user.shows("Müller", "#call");
  writeFileSync(output, (await user.send("Page.captureScreenshot")).data, "base64");
} finally {
  await user.close();
  rmSync(folder, { recursive: true });
}
process.exit();
