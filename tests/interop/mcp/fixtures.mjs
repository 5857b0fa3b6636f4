// The tools, resources and prompts that MCP's conformance suite expects, for version 2 of the TypeScript SDK.
import { setTimeout as sleep } from "node:timers/promises";

const text = text => ({ type: "text", text });
const image = { type: "image", mimeType: "image/png", data: "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8DwHwAFBQIAX8jx0gAAAABJRU5ErkJggg==" };
const audio = { type: "audio", mimeType: "audio/wav", data: "UklGRiYAAABXQVZFZm10IBAAAAABAAEAQB8AAAB9AAACABAAZGF0YQIAAAA=" };
const resource = uri => ({ type: "resource", resource: { uri, mimeType: "text/plain", text: "embedded" } });
const form = (message, name) => ({ message, requestedSchema: { type: "object", properties: { [name]: { type: "string" } }, required: [name] } });

export function addFixtures(server, require) {
  const { z } = require("zod");
  const { ResourceTemplate, completable, inputRequired } = require("@modelcontextprotocol/server");
  const tool = (name, run, shape = {}) => server.registerTool(name, { description: name, inputSchema: z.object(shape) }, (input, { mcpReq }) => run(input, mcpReq));
  const prompt = (name, content, shape = {}) => server.registerPrompt(name, { description: name, argsSchema: z.object(shape) }, input => ({ messages: [{ role: "user", content: content(input) }] }));
  const threeTimes = async step => {
    for (const number of [0, 1, 2]) await step(number).then(() => sleep(50));
    return { content: [text("done")] };
  };

  tool("test_simple_text", () => ({ content: [text("text")] }));
  tool("test_image_content", () => ({ content: [image] }));
  tool("test_audio_content", () => ({ content: [audio] }));
  tool("test_embedded_resource", () => ({ content: [resource("test://embedded")] }));
  tool("test_multiple_content_types", () => ({ content: [text("text"), image, resource("test://mixed")] }));
  tool("test_error_handling", () => ({ isError: true, content: [text("it has failed")] }));
  tool("test_tool_with_logging", (_, call) => threeTimes(number => call.notify({ method: "notifications/message", params: { level: "info", data: number } })));
  tool("test_tool_with_progress", (_, call) => threeTimes(number => call.notify({ method: "notifications/progress", params: { progressToken: call._meta?.progressToken ?? 0, progress: 50 * number, total: 100 } })));
  tool("test_sampling", async ({ prompt }, call) => {
    const params = { messages: [{ role: "user", content: text(prompt) }], maxTokens: 100 };
    return { content: [(await call.send({ method: "sampling/createMessage", params })).content] };
  }, { prompt: z.string() });
  tool("test_elicitation", async ({ message }, call) => {
    return { content: [text((await call.send({ method: "elicitation/create", params: form(message, "username") })).action)] };
  }, { message: z.string() });
  tool("test_input_required_result_elicitation", (_, call) => {
    const name = call.inputResponses?.user_name?.content?.name;
    return name ? { content: [text(`Hello, ${name}!`)] } : inputRequired({ inputRequests: { user_name: inputRequired.elicit(form("Your name?", "name")) } });
  });
  tool("test_header_parameter", ({ region }) => ({ content: [text(region)] }), { region: z.string().meta({ "x-mcp-header": "Region" }) });

  const contents = content => ({ href }) => ({ contents: [{ uri: href, ...content(href) }] });
  server.registerResource("text", "test://static-text", { description: "text" }, contents(() => ({ mimeType: "text/plain", text: "text" })));
  server.registerResource("binary", "test://static-binary", { description: "binary" }, contents(() => ({ mimeType: "image/png", blob: image.data })));
  server.registerResource("template", new ResourceTemplate("test://template/{id}/data", { list: undefined }), { description: "template" }, contents(text => ({ text })));

  prompt("test_simple_prompt", () => text("text"));
  prompt("test_prompt_with_arguments", ({ arg1, arg2 }) => text(`${arg1} ${arg2}`), { arg1: completable(z.string(), () => ["paris"]), arg2: z.string() });
  prompt("test_prompt_with_embedded_resource", ({ resourceUri }) => resource(resourceUri), { resourceUri: z.string() });
  prompt("test_prompt_with_image", () => image);
}
