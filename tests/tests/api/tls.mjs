// An HTTPS server: tls.mjs CERTIFICATE KEY [CLIENT-CERTIFICATE]
import { readFileSync } from "node:fs";
import { createServer } from "node:https";

const [cert, key, ca] = process.argv.slice(2).map((file) => readFileSync(file));
const server = createServer({ cert, key, ca, requestCert: Boolean(ca), maxVersion: ca ? "TLSv1.3" : "TLSv1.2" }, (request, response) => {
  if (request.url === "/late") return request.socket.renegotiate({ requestCert: true }, () => {});
  if (request.url === "/resumed") return response.setHeader("connection", "close").end(String(request.socket.isSessionReused()));
  response.end(`hello ${request.socket.servername}`);
});
server.listen(0, "127.0.0.1", () => console.log(String(server.address().port)));
