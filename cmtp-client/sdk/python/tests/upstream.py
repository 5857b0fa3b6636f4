"""The HTTP service behind the test node. It pauses at gates that a test opens."""

import gzip
import json
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from world import PATIENCE


class Gate:
    def __init__(self):
        self.reached, self.opened = threading.Event(), threading.Event()

    def pause(self):
        self.reached.set()
        self.opened.wait(PATIENCE)


class Upstream(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.gates = defaultdict(Gate)
        to = f'to = "http://127.0.0.1:{self.server_port}"\ntimeout-ms = 120000\n'
        routes = ['api = "orders"', 'api = "llm"', 'target = "0xS:web:**"', 'target = "0xSW:web:**"\nmethods = ["POST", "PUT"]']
        self.routes = "".join(f"[[route]]\n{route}\n{to}" for route in routes)
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def handle_error(self, request, client_address):
        """The node disconnects when its caller leaves."""


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def respond(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        action, name = ["", *self.path.partition("?")[0].split("/")][-2:]
        match action:
            case "chat":
                self.chat(json.loads(body))
            case "stream":
                self.stream([b"one\n", b"two\n"], self.server.gates[name])
            case "cut":
                self.stream([b"one\n"], self.server.gates[name], is_complete=False)
            case "wait":
                self.server.gates[name].pause()
                self.whole(200, b"late")
            case "drop":
                self.close_connection = True
            case "status":
                self.whole(int(name), b"as requested")
            case "redirect":
                self.whole(302, b"", location=f"/v1/{name}", **{"set-cookie": "flavor=oat; Path=/"})
            case "gzip":
                self.whole(200, gzip.compress(b"z" * 100_000), **{"content-encoding": "gzip"})
            case _:
                headers = {name.lower(): value for name, value in self.headers.items()}
                view = {"method": self.command, "path": self.path, "headers": headers, "body": body.decode()}
                self.whole(200, json.dumps(view).encode(), **{"content-type": "application/json"})

    do_GET = do_HEAD = do_POST = do_PUT = respond

    def chat(self, request):
        """OpenAI's chat API. A stream pauses at the gate with the model's name, if there is one."""
        if not request.get("stream"):
            choice = {"index": 0, "message": {"role": "assistant", "content": "Hello, world"}}
            return self.whole(200, json.dumps({"choices": [choice]}).encode(), **{"content-type": "application/json"})
        events = [json.dumps({"choices": [{"index": 0, "delta": {"content": it}}]}) for it in ["Hello", ", world"]]
        chunks = [f"data: {event}\n\n".encode() for event in [*events, "[DONE]"]]
        return self.stream(chunks, self.server.gates.get(request["model"]))

    def whole(self, status, body, **headers):
        self.head(status, {"content-length": len(body), **headers})
        if self.command != "HEAD":
            self.wfile.write(body)

    def stream(self, chunks, gate, is_complete=True):
        self.head(200, {"content-type": "text/event-stream", "transfer-encoding": "chunked"})
        for number, chunk in enumerate(chunks + [b""] * is_complete):
            self.wfile.write(b"%x\r\n%b\r\n" % (len(chunk), chunk))
            if gate and number == 0:
                gate.pause()

    def head(self, status, headers):
        self.send_response(status)
        # The node would otherwise reuse connections that a test has left at a gate.
        for name, value in {**headers, "connection": "close"}.items():
            self.send_header(name, str(value))
        self.end_headers()

    def log_message(self, *arguments):
        pass
