// A server on the package ws, with an empty page for a browser. It prints its port.
import { createServer } from "node:http";
import { createRequire } from "node:module";

const { WebSocketServer } = createRequire(import.meta.url)("ws");

const server = createServer((request, response) => {
  response.setHeader("content-type", "text/html");
  response.end('<!doctype html><link rel="icon" href="data:,">ready');
});
const handleProtocols = offered => offered.has("chat") && "chat";
new WebSocketServer({ server, handleProtocols, perMessageDeflate: true }).on("connection", (socket, request) => {
  const { authorization, "proxy-authorization": proxy, "sec-websocket-protocol": offered } = request.headers;
  socket.send(JSON.stringify({ url: request.url, offered: offered?.split(/, */), authorization, proxy }));
  socket.on("message", (data, binary) => {
    if (data.toString() === "leave") socket.close(4001, "as you wish");
    else if (data.toString() === "vanish") socket.terminate();
    else socket.send(data, { binary });
  });
});
server.listen(0, "127.0.0.1", () => console.log(String(server.address().port)));
