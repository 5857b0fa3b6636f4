"""MCP tasks and sessions in a fleet."""

import http.client
import http.server
import json
import threading

from fleets import Fleet
from scene import Api
from storage import until


class Tools(http.server.BaseHTTPRequestHandler):
    """Names each task after its tool."""

    def do_POST(self):
        params = json.loads(self.rfile.read(int(self.headers["content-length"])))["params"]
        result = {"task": {"taskId": params["name"]}} if "task" in params else {"content": []}
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps({"jsonrpc": "2.0", "id": 7, "result": result}).encode())


def outcome(node, key, method, **params):
    """Returns `result`, `error` or an HTTP status."""
    connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=60)
    body = json.dumps({"jsonrpc": "2.0", "id": 7, "method": method, "params": params})
    connection.request("POST", "/mcp", body, {"authorization": f"Bearer {key}", "host": "api.test", "content-type": "application/json"})
    response = connection.getresponse()
    message = json.load(response)
    connection.close()
    return response.status if response.status != 200 else "result" if "result" in message else "error"


class Sessions(http.server.BaseHTTPRequestHandler):
    """Has one session, and leaves a call of the tool `slow` running."""

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        status = b"202 Accepted" if b"slow" in body else b"200 OK"
        self.wfile.write(b"HTTP/1.0 " + status + b'\r\nmcp-session-id: s1\r\n\r\n{"jsonrpc": "2.0", "id": 7, "result": {}}')


def in_session(node, key, session, number, method, **params):
    """Returns the response, without its body."""
    connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=60)
    body = json.dumps({"jsonrpc": "2.0", "id": number, "method": method, "params": params})
    headers = {"authorization": f"Bearer {key}", "host": "api.test", "content-type": "application/json"}
    connection.request("POST", "/mcp", body, headers | ({"mcp-session-id": session} if session else {}))
    response = connection.getresponse()
    response.read()
    connection.close()
    return response


class Tasks(Fleet):
    def add_node(self):
        node = super().add_node()
        node.config.write_text(node.config.read_text().replace("public = ", 'mcp = "/mcp", public = '))
        return node

    def serve(self, handler):
        server = Api(("127.0.0.1", 0), handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.api_port = server.server_port

    def test_no_node_repeats_an_unanswered_id_of_a_session(self):
        # [MCP-23]
        self.serve(Sessions)
        first, second = self.start(2)
        session = in_session(first, self.ada, None, 1, "initialize").headers["mcp-session-id"]

        def call(node, number, tool):
            return in_session(node, self.ada, session, number, "tools/call", name=tool).status

        self.assertEqual([call(first, 2, "slow"), call(second, 2, "fast")], [202, 404])
        self.assertEqual([call(second, 3, "fast"), call(second, 3, "fast")], [200, 200])
        second.line.cut(rb"^[A-Z]+ /\S*/tasks/")
        self.assertEqual(call(second, 4, "fast"), 503)
        second.line.mend()
        self.maintain()
        self.audit()

    def test_every_node_knows_the_creator_of_a_task(self):
        # [MCP-15]
        self.serve(Tools)
        first, second = self.start(2)

        def results(node, task):
            return [outcome(node, key, "tasks/result", taskId=task) for key in (self.ada, self.bob)]

        self.assertEqual(outcome(first, self.ada, "tools/call", name="t1", task={}), "result")
        self.assertEqual([results(first, "t1"), results(second, "t1")], [["result", "error"]] * 2)
        self.assertEqual(results(second, "t2"), ["error", "error"])
        # A server may use an ID again.
        self.assertEqual(outcome(second, self.bob, "tools/call", name="t1", task={}), "result")
        self.assertEqual(results(first, "t1"), ["error", "result"])

        for node in first, second:
            node.line.cut(rb"^[A-Z]+ /\S*/tasks/")
        self.assertEqual(outcome(first, self.ada, "tools/call", name="t3", task={}), "result")
        self.assertEqual([results(first, "t3"), results(second, "t3")], [["result", "error"], [503, 503]])
        for node in first, second:
            node.line.mend()
        until("the upload is repeated", lambda: results(second, "t3") == ["result", "error"])
        self.maintain()
        self.audit()
