// A model server with OpenAI's chat API.

import { json } from "node:stream/consumers";

/** Responds with "Hello, world". A stream waits for `between` after its first word. */
export async function chat(request, response, between = () => {}) {
  const { stream, model } = await json(request);
  if (!stream) {
    const choices = [{ index: 0, message: { role: "assistant", content: "Hello, world" }, finish_reason: "stop" }];
    return response.setHeader("content-type", "application/json").end(JSON.stringify({ model, choices }));
  }
  const event = (content) => `data: ${JSON.stringify({ model, choices: [{ index: 0, delta: { content } }] })}\n\n`;
  response.setHeader("content-type", "text/event-stream").write(event("Hello"));
  await between(response);
  return response.end(`${event(", world")}data: [DONE]\n\n`);
}
