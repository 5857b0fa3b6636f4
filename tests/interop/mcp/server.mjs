// An MCP server on either version of the TypeScript SDK: node server.mjs RUNS 1|2|everything
// It appends each run of a tool to the file RUNS. `everything` is MCP's own example server.
import { randomUUID } from "node:crypto";
import { appendFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";

import { addFixtures } from "./fixtures.mjs";

// Only require() searches NODE_PATH.
const require = createRequire(import.meta.url);
const { z } = require("zod");
const [runs, kind] = process.argv.slice(2);
const text = text => ({ content: [{ type: "text", text }] });

function shop() {
  const { McpServer } = require(kind === "1" ? "@modelcontextprotocol/sdk/server/mcp.js" : "@modelcontextprotocol/server");
  const server = new McpServer({ name: "shop", version: "1" }, { capabilities: { logging: {} } });
  const inputSchema = z.object({ query: z.string().default("") });
  server.registerTool("search", { description: "Finds an order", inputSchema }, async ({ query }, context) => {
    appendFileSync(runs, "search\n");
    const { _meta, notify } = context.mcpReq ?? { _meta: context._meta, notify: context.sendNotification };
    if (_meta?.progressToken !== undefined) {
      await notify({ method: "notifications/progress", params: { progressToken: _meta.progressToken, progress: 1, total: 2 } });
    }
    return text(`found ${query.length} characters`);
  });
  server.registerTool("refund", { description: "Pays an order back", inputSchema }, () => {
    appendFileSync(runs, "refund\n");
    return text("refunded");
  });
  server.registerTool("ask", { description: "Asks the user for a name" }, async context => {
    const question = { message: "Who approves?", requestedSchema: { type: "object", properties: { name: { type: "string" } } } };
    const answer = await server.server.elicitInput(question, { relatedRequestId: context.mcpReq?.id ?? context.requestId });
    return text(answer.content.name);
  });
  server.registerResource("hours", "shop://caf%C3%A9", { description: "The opening hours" }, ({ href }) => ({ contents: [{ uri: href, text: "open" }] }));
  server.registerPrompt("greet", { description: "Greets a customer" }, () => ({ messages: [{ role: "user", content: { type: "text", text: "hello" } }] }));
  if (kind === "2") addFixtures(server, require);
  return server;
}

/** Returns a handler for the revisions that have sessions. */
function withSessions(Transport, newServer) {
  const sessions = new Map();
  return async (request, response, body) => {
    const id = request.headers["mcp-session-id"];
    let transport = sessions.get(id);
    if (id && !transport) return response.writeHead(404).end();
    if (!transport) {
      transport = new Transport({ sessionIdGenerator: randomUUID, onsessioninitialized: id => sessions.set(id, transport) });
      await newServer().connect(transport);
    }
    await transport.handleRequest(request, response, body);
  };
}

async function handler() {
  if (kind !== "2") {
    const { StreamableHTTPServerTransport } = require("@modelcontextprotocol/sdk/server/streamableHttp.js");
    if (kind === "1") return withSessions(StreamableHTTPServerTransport, shop);
    const everything = await import(require.resolve("@modelcontextprotocol/server-everything/dist/server/index.js"));
    return withSessions(StreamableHTTPServerTransport, () => everything.createServer().server);
  }
  const { createMcpHandler, isLegacyRequest } = require("@modelcontextprotocol/server");
  const { NodeStreamableHTTPServerTransport, localhostHostValidation, toNodeHandler, toWebRequest } = require("@modelcontextprotocol/node");
  const current = toNodeHandler(createMcpHandler(shop));
  const previous = withSessions(NodeStreamableHTTPServerTransport, shop);
  const hasValidHost = localhostHostValidation();
  return async (request, response) => {
    if (!hasValidHost(request, response)) return;
    const bytes = Buffer.concat(await request.toArray());
    let body;
    try {
      body = bytes.length > 0 ? JSON.parse(bytes) : undefined;
    } catch {
      return response.writeHead(400).end();
    }
    const isPrevious = await isLegacyRequest(await toWebRequest(request, body), body);
    await (isPrevious ? previous : current)(request, response, body);
  };
}

// It serves every path, as many servers do.
const listener = createServer(await handler()).listen(0, "127.0.0.1", () => {
  console.log(`listens on http://127.0.0.1:${listener.address().port}`);
});
