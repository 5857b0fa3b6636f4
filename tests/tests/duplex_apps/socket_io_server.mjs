// A Socket.IO server. It prints its port.
import { createServer } from "node:http";
import { createRequire } from "node:module";

const { Server } = createRequire(import.meta.url)("socket.io");

const server = createServer();
const io = new Server(server);
io.on("connection", socket => {
  socket.emit("welcome", socket.handshake.auth.name);
  socket.on("echo", (value, acknowledge) => acknowledge(value));
  socket.on("say", text => socket.broadcast.emit("said", socket.handshake.auth.name, text));
  socket.on("leave", () => socket.disconnect(true));
});
server.listen(0, "127.0.0.1", () => console.log(String(server.address().port)));
