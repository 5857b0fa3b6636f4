"""Mocks of a language model on port 8080, and of an MCP server with two tools on 8081. See docs/evidence/agents.md.

    python3 agent_mock.py
"""

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

ANSWER = ["Let me ", "search ", "for it."]
TOOLS = {"search": "Order 7 has shipped.", "refund": "Order 7 is refunded."}


class Mock(BaseHTTPRequestHandler):
    """Responds to a tool call at /mcp, and with a streamed completion at any other path."""

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        if self.path == "/mcp":
            result = {"content": [{"type": "text", "text": TOOLS[request["params"]["name"]]}]}
            self.send_events([{"jsonrpc": "2.0", "id": request["id"], "result": result}])
        else:
            self.send_events([{"choices": [{"index": 0, "delta": {"content": it}}]} for it in ANSWER])

    def send_events(self, events: list[object]) -> None:
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.end_headers()
        self.wfile.write("".join(f"data: {json.dumps(it)}\n\n" for it in events).encode())


if __name__ == "__main__":
    for port in 8080, 8081:
        Thread(target=ThreadingHTTPServer(("127.0.0.1", port), Mock).serve_forever).start()
    print("the mock is ready", flush=True)
