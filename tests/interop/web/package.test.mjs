// The parts of the npm package that the example page does not use, and the package in a bundler.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

import { customer, ORIGIN, ROOT, Shop, until } from "./shop.mjs";

const TOOLS = join(process.env.CARGO_TARGET_DIR, "web-tools/node_modules/.bin");

test("a page has the API of Node.js", async t => {
  const shop = await Shop.open(t), user = await customer(t), did = await user.did();
  shop.permit(did, ["0xS:0x001", "0xS:echo", "0xE:jobs", "0xR:register", "0xR:list", "0xR:xn--bcher-kva.mcom"]);

  await t.test("every kind of data arrives, and bytes convert to text", async () => {
    assert.deepEqual(await user.script(shop, async (cmtp, node) => {
      const frame = document.body.appendChild(document.createElement("iframe")).contentWindow;
      const { buffer } = Uint8Array.of(0, 104, 105, 0);
      const bodies = ["\ufeffhé", new Uint8Array(buffer, 1, 2), new DataView(buffer, 1, 2), buffer.slice(1, 3), frame.Uint8Array.of(104, 105).buffer, ""];
      const answers = await Promise.all(bodies.map(body => node.call("0xS:echo", body)));
      return [...answers.map(it => it.text()), String(answers[1].body), answers[1].proof instanceof Uint8Array];
    }), ["\ufeffhé", "hi", "hi", "hi", "hi", "", "hi", true]);
  });

  await t.test("a call's options are signed, and save starts a download", async () => {
    let proven;
    const proof = await user.download("", async () => {
      proven = await user.script(shop, async (cmtp, node) => {
        const answer = await node.call("0xS:echo", "hi", { args: ["a", 1], fields: { accept: "text/x" }, timeout: 120_000 });
        await answer.save("hi.cmtp");
        const { args, id } = await cmtp.verify(answer.proof, { node: node.did, asked: '0xS:echo:["a",1]', data: "hi", fields: { accept: "text/x" } });
        return [args, id === answer.id];
      });
    });
    assert.deepEqual([proof.name, ...proven], ["hi.cmtp", '["a",1]', true]);
    writeFileSync(shop.path("hi.cmtp"), proof);
    assert.match(shop.run("cmtp", "verify", "hi.cmtp", "--pin", shop.did), /signed by caller/);
  });

  await t.test("batches, groups and names work", async () => {
    assert.deepEqual(await user.script(shop, async (cmtp, node) => {
      const versions = await node.state.batch("0x001", [{ key: "a", data: "1", contentType: "text/plain" }, { key: "b", data: "2", ttl: 600_000 }]);
      await node.state.delete("0x001:a", { ifVersion: versions[0] });
      const rows = await node.state.list("0x001");
      const group = node.group("jobs", "workers"), jobs = await group.subscribe({ concurrency: 2 }).ready();
      await node.publish("jobs", "one", { key: "k" });
      const { value: job } = await jobs.next();
      await group.bury(job, "broken");
      const { value: dead } = await group.deadLetters().next();
      await node.names.register("bücher.mcom", "0xS:echo");
      return [rows.map(it => [it.key, it.expires instanceof Date]), `${job.sequence} ${job.key} ${job.data}`, dead.reason,
        (await node.names.list()).map(it => it.target), (await node.call("xn--bcher-kva.mcom", "hi")).text()];
    }), [[["0x001:b", true]], "1 k one", "broken", ["0xS:echo"], "hi"]);
  });

  await t.test("a signal cancels, and close ends all operations", async () => {
    assert.deepEqual(await user.script(shop, async (cmtp, node, url) => {
      const controller = new AbortController(), { signal } = controller;
      const waiting = [(await node.subscribe("jobs", { signal }).ready()).next(), cmtp.connect(url, { signal })].map(it => it.catch(error => error));
      controller.abort("enough");
      const next = (await node.subscribe("jobs").ready()).next();
      await node.close();
      return [...await Promise.all(waiting), (await next).done, await node.call("0xS:echo").catch(it => it instanceof cmtp.Closed)];
    }, shop.url), ["enough", "enough", true, true]);
  });

  await t.test("the features that a page lacks are usage errors", async () => {
    const failures = await user.script(shop, (cmtp, node, url) => Promise.all([
      [() => node.fetchFor("shop"), "fetchFor is not available in a browser"],
      [() => cmtp.proofOf(new Response()), "proofOf is not available in a browser"],
      [() => node.contracts.list(), "contracts are not available in a browser"],
      [() => cmtp.connect(url, { home: "x" }), "home and persona are not available"],
      [() => cmtp.connect(url, { persona: "x" }), "home and persona are not available"],
      [() => cmtp.connect(url, { token: "@file" }), "can't be a path"],
      [() => cmtp.connect("https://localhost:8443"), "cmtp://DID@HOST"],
      [() => cmtp.connect({ login: true }), "cmtp://DID@HOST"],
      [() => cmtp.verify("hi.cmtp", { node: node.did }), "can't be a path"],
      [async () => (await node.call("0xS:echo", "hi")).body.toString("hex"), "only UTF-8"],
      [() => node.call("0xS:echo", new Blob()), "invalid data"],
    ].map(async ([failing, expected]) => {
      const error = await Promise.resolve().then(failing).catch(it => it);
      return error instanceof cmtp.UsageError && error.message.includes(expected) ? [] : [`${expected}: ${error}`];
    })), shop.url);
    assert.deepEqual(failures.flat(), []);
  });

  await t.test("a module that fails to load is named, and is loaded again", async () => {
    const verify = () => user.script(shop, async (cmtp, node) =>
      cmtp.verify((await node.call("0xS:echo")).proof, { node: node.did }).then(it => it.status, String));
    const file = shop.path("site/cmtp/verifier.wasm");
    renameSync(file, `${file}.away`);
    await user.reload();
    assert.match(await verify(), /can't load .*verifier\.wasm: the status is 404/);
    renameSync(`${file}.away`, file);
    assert.equal(await verify(), 200);
  });
});

test("the installed package has types for a browser, and works with Vite", async t => {
  const development = "http://localhost:8001";
  const shop = await Shop.open(t, { configure: it => it.replace(`"${ORIGIN}"`, `"${ORIGIN}", "${development}"`) }), cwd = shop.path("app");
  mkdirSync(cwd);
  execFileSync(join(ROOT, "cmtp-client/sdk/node/assemble"), ["/dev/null", join(cwd, "node_modules/cmtp"), process.env.CMTP_WEB]);
  writeFileSync(join(cwd, "index.html"), '<!doctype html><title>App</title><p></p><script type="module" src="main.ts"></script>');
  writeFileSync(join(cwd, "main.ts"), `import { connect, Rejected, verify } from "cmtp";
    const node = await connect("${shop.url}", { login: true });
    const answer = await node.call("0xS:echo", "hi").catch(error => (error instanceof Rejected && error.answer) || Promise.reject(error));
    const proven = await verify(await new Blob([answer.proof]).arrayBuffer(), { node: node.did });
    // @ts-expect-error A page has no contracts.
    void node.contracts;
    document.querySelector("p")!.textContent = proven.caller === node.caller ? "signed by this page" : "signed by another";`);
  const run = (tool, words) => execFileSync(join(TOOLS, tool), words.split(" "), { cwd, stdio: "inherit" });
  run("tsc", "--noEmit --strict --module preserve --target es2022 --customConditions browser main.ts");
  run("vite", "build --logLevel warn --base ./ --emptyOutDir --outDir ../site/app");
  const user = await customer(t, `${ORIGIN}/app/`);
  await user.shows("signed by this page", "p");

  const vite = spawn(join(TOOLS, "vite"), "--logLevel warn --host 127.0.0.1 --port 8001".split(" "), { cwd, stdio: "inherit" });
  t.after(() => vite.kill("SIGKILL") && once(vite, "exit"));
  await until("Vite listens", () => fetch("http://127.0.0.1:8001").catch(() => false));
  await user.navigate(development);
  await user.shows("signed by this page", "p");
});

test("a page rejects a node that was rolled back, until it accepts the log", async t => {
  const shop = await Shop.open(t), user = await customer(t);
  await user.did();
  const restart = async meanwhile => {
    await shop.stop("SIGTERM");
    meanwhile();
    await shop.start();
  };
  const echo = () => user.script(shop, async (cmtp, node) => (await node.call("0xS:echo", "hi")).text());
  await restart(() => cpSync(shop.path("data"), shop.path("snapshot"), { recursive: true }));
  for (let count = 0; count < 20; count++) shop.publish("lost");
  await restart(() => {});
  assert.equal(await echo(), "hi");
  await restart(() => {
    rmSync(shop.path("data"), { recursive: true });
    renameSync(shop.path("snapshot"), shop.path("data"));
  });
  await assert.rejects(echo, /inconsistent.*acceptLog/);
  await user.run(`import("./cmtp/web.js").then(cmtp => cmtp.acceptLog("${shop.did}"))`);
  assert.equal(await echo(), "hi");
});
