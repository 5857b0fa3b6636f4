// An Express app that names the handler of each request. `/seen` lists the other paths that have arrived.
const express = require("express");

const app = express();
const seen = [];

app.get("/seen", (request, response) => response.send(seen.splice(0).join("\n")));
app.use((request, response, next) => {
  seen.push(request.originalUrl);
  next();
});
app.use("/admin", (request, response) => response.send("admin"));
app.use((request, response) => response.send("other"));

const server = app.listen(0, "127.0.0.1", () => console.log(`listening on port ${server.address().port}`));
server.keepAliveTimeout = 600_000;
