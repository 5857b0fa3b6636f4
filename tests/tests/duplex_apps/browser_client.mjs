// Chromium on a page of ws_server.mjs: browser_client.mjs URL
// With API_KEY, each WebSocket offers the key as a subprotocol. The server must not see it.
import assert from "node:assert/strict";

import { open } from "../page/chromium.mjs";

// This runs in the page.
async function converse(path, protocols, ending) {
  const socket = new WebSocket(location.origin.replace("http", "ws") + path, protocols);
  socket.binaryType = "arraybuffer";
  const large = Uint8Array.from({ length: 2_000_000 }, (_, index) => index % 251);
  const isLarge = data => data.byteLength === large.length && new Uint8Array(data).every((it, at) => it === large[at]);
  const received = [];
  socket.onopen = () => ["grüße 😈", large].forEach(message => socket.send(message));
  socket.onmessage = ({ data }) => {
    if (received.push(typeof data === "string" ? data : isLarge(data)) < 3) return;
    if (ending === "close") socket.close(4000, "done");
    else socket.send(ending);
  };
  const { code, reason, wasClean } = await new Promise((resolve, reject) => {
    socket.onclose = resolve;
    setTimeout(() => reject(Error("the call hangs")), 120_000);
  });
  return { protocol: socket.protocol, received, code, reason, wasClean };
}

const bearer = process.env.API_KEY ? [`cmtp.bearer.${process.env.API_KEY}`] : [];
const page = await open("about:blank");
try {
  await page.send("Security.setIgnoreCertificateErrors", { ignore: true });
  await page.send("Page.navigate", { url: `${process.argv[2]}/` });
  await page.shows("ready");
  for (const [path, protocols, selected, ending] of [
    ["/anonymous", [], "", "close"],
    ["/alone", bearer, bearer[0] ?? "", "close"],
    ["/before", [...bearer, "other", "chat"], "chat", "leave"],
    ["/after", ["chat", ...bearer], "chat", "close"],
  ]) {
    const { protocol, ...result } = await page.run(`(${converse})(...${JSON.stringify([path, protocols, ending])})`);
    assert.equal(result.received[2], true, JSON.stringify(result));
    assert.equal(protocol, selected);
    console.log(JSON.stringify(result));
  }
} finally {
  await page.close();
}
