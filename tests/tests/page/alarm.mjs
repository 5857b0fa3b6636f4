// A node whose log shrinks meanwhile: alarm.mjs LINK SOCKET. Says "grown" when it may, and goes on when it is sent a line.
import { once } from "node:events";
import { open } from "./chromium.mjs";
import { caller } from "./http.mjs";

const [link, socket] = process.argv.slice(2);
const call = caller(socket);
const page = await open(link);
try {
  for (let number = 0; number < 20; number++) await call("POST", "/0xS:echo", "hi");
  await page.shows("200 ok", "#calls");
  await page.run("document.querySelector('#calls ol a').click()");
  await page.shows("under a checkpoint of", "#call");
  await page.run("location.hash = '#/node'");
  await page.shows("It only grew", "#view");
  console.log("grown");
  await once(process.stdin, "data");
  process.stdin.destroy();

  // The node shows its log beside the first answer.
  await call("POST", "/0xS:echo", "hi").catch(() => {});
  await page.shows("it was truncated or restored from a backup", "#alarm");
  const refused = await call("POST", "/0xS:echo", "hi").then(() => "it was answered", error => error.message);
  if (!refused.includes("do not rely on this node")) throw Error(refused);
  for (const view of ["calls", "targets", "state", "channels", "names", "node", "cluster"]) {
    await page.run(`location.hash = "#/${view}"`);
    await page.shows("it was truncated or restored from a backup", "#alarm");
    const { top, bottom } = await page.run("document.querySelector('#alarm').getBoundingClientRect().toJSON()");
    if (top !== 0 || bottom < 50) throw Error(`the alarm can't be seen: ${top} to ${bottom}`);
  }
} finally {
  await page.close();
}
