// What there is at the node, as a person finds it: views.mjs LINK SOCKET
import { open } from "./chromium.mjs";
import { caller } from "./http.mjs";

const [link, socket] = process.argv.slice(2);
const call = caller(socket);
const MARKUP = "<img src=x onerror=\"document.title='changed'\"> & <b>bold</b>";

await call("PUT", "/0xSW:0x001:color", MARKUP);
await call("POST", "/0xRW:register:hello.mcom:0xS:0x001:color");
await call("POST", "/0xEW:alarms:kitchen", "the first");

const page = await open(link);
const go = place => page.run(`location.hash = ${JSON.stringify(`#/${place}`)}`);
const click = selector => page.run(`document.querySelector(${JSON.stringify(selector)}).click()`);
const write = text => page.run(`(() => {
  const form = document.querySelector("#view form");
  form.querySelector("input").value = ${JSON.stringify(text)};
  form.requestSubmit();
})()`);
try {
  // The newest checkpoint, what became of the log, and who else signed.
  await page.shows("Log intact", "#health");
  await go("node");
  const log = await page.shows("Signed the same checkpoint", "#view");
  for (const part of ["It only grew", "entries in the log, as last signed", "cmtp/z6Mk", "cmtp-witness/z6Mk", "ago, by the first witness"]) {
    if (!log.includes(part)) throw Error(`"${part}" is missing: ${log}`);
  }

  // An exchange is proved by the log once it is looked at.
  await go("calls");
  await page.shows("201 created, authentic", "#calls");
  await click("#calls ol li:last-child a");
  await page.shows("under a checkpoint of", "#call");

  // A name leads to what it stands for.
  await go("names");
  await page.shows("hello.mcom", "#view table");
  await write("Hello.mcom");
  await page.shows("(you)", "#found");
  await click("#found a");
  await page.shows(MARKUP, "#view article");
  await go("names");
  await page.shows("Yours", "#view");
  await write("free.mcom");
  await page.shows("free.mcom is free", "#found");
  await write(MARKUP);
  await page.shows("<b>bold</b> is not a valid name", "#view");

  // An event is there within a second; those of before are there when they are wanted.
  await go("channels");
  await page.shows("0xE:alarms:**", "#view");
  await write("alarms:kitchen");
  await page.shows("as they are published", "#view");
  await page.run(`new MutationObserver(() => { window.came ??= Date.now(); }).observe(document.querySelector(".events"), { childList: true })`);
  // Whoever follows without a number gets what is published once the node has the question.
  await until(async () => {
    await call("POST", "/0xEW:alarms:kitchen", "ping");
    return page.run("Boolean(window.came)");
  });
  await page.run("window.came = undefined");
  const published = Date.now();
  await call("POST", "/0xEW:alarms:kitchen", MARKUP);
  await page.shows(MARKUP, ".events");
  const took = await page.run("window.came") - published;
  if (took > 1000) throw Error(`the event took ${took} ms`);
  await click("#view button");
  await page.shows("the first", ".events");

  // What is refused is said in a sentence, with what to do.
  await go("channels/secret");
  const refused = await page.shows("You may not read 0xE:secret", "#view");
  if (!refused.includes("cmtpd grant --to did:key:")) throw Error(refused);

  const injected = await page.run("document.querySelectorAll('img, main b').length || document.title !== 'cmtp door'");
  if (injected) throw Error("what others wrote became markup");
} finally {
  await page.close();
}

async function until(holds) {
  for (let tries = 0; tries < 300; tries++) {
    if (await holds()) return;
    await new Promise(resolve => setTimeout(resolve, 100));
  }
  throw Error("never");
}
