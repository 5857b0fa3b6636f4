// Follows docs/quic/browser.md.
import { execFileSync, spawn } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";

import { assertHas } from "../../tests/page/user.mjs";
import { block, customer, ORIGIN, ROOT, until } from "./shop.mjs";

test("the guide leads to a verified proof", async t => {
  const home = mkdtempSync(join(tmpdir(), "home-"));
  const options = { cwd: home, env: { HOME: home, PATH: `${process.env.CMTP_BIN}:${process.env.PATH}` } };
  const guide = text => block("quic/browser.md", text);
  const type = commands => execFileSync("bash", ["-ec", commands], { ...options, encoding: "utf8" });
  const isIn = (name, text) => existsSync(join(home, name)) && readFileSync(join(home, name), "utf8").includes(text);
  const background = command => {
    const shell = spawn("bash", ["-c", `exec ${command.replace(/&$/, "")}`], options);
    t.after(() => new Promise(resolve => shell.kill("SIGKILL") ? shell.once("exit", resolve) : resolve()));
  };

  symlinkSync(join(ROOT, "cmtp-client"), join(home, "cmtp-client"));
  // The suite has already run the build.
  type(guide("examples/web").replace("cmtp-client/sdk/web/build", `cp -r ${process.env.CMTP_WEB}`));
  writeFileSync(join(home, "shop.toml"), guide("[https]"));
  const [serveNode, saveUrl, serveSite] = guide("http.server").split("\n");
  background(serveNode);
  await until("the node listens", () => isIn("node.log", "cmtpd listens on"));
  type(saveUrl);
  background(serveSite);
  await until("the site is served", () => fetch("http://127.0.0.1:8000", { method: "HEAD" }).catch(() => false));

  const user = await customer(t), did = await user.did();
  type(guide("policy allow").replaceAll("did:key:z6Mk…", did));
  await user.reload();
  await user.did();
  await user.tap("#send");
  await user.lists("2 boxes");
  const proof = await user.saveProof();
  mkdirSync(join(home, "Downloads"));
  writeFileSync(join(home, "Downloads", proof.name), proof);
  assertHas(type(guide("cmtp verify")), "authentic", "signed by caller");

  const script = guide("import { connect").replace("did:key:z6Mk…", type("cmtpd did").trim());
  writeFileSync(join(home, "site/own.html"), `<script type="module">console.log = it => document.body.append(it + " ");${script}</script><body>`);
  await user.navigate(`${ORIGIN}/own.html`);
  await user.shows(`accepted ${did}`);
});
