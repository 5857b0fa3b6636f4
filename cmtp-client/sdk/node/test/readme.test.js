import { test } from "node:test";

import { routes, runExamples } from "./readme.js";
import { identity, install, Server } from "./world.js";

test("the README's examples run against a node", async () => {
  const [server] = await Promise.all([new Server("node", await routes()).start(), identity(), install()]);
  await runExamples(server.url);
});
