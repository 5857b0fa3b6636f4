"""A service that speaks HTTP, on Python's standard library. Its node says who calls, and signs that with a secret that both have.

    python3 http_service.py SECRET-FILE [PORT]
"""

import base64
import hashlib
import hmac
import re
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SERVICE = "0xS:greeter"  # the target of its route
SIGNED = {"@method", "@path", "@query", "content-digest", "cmtp-caller", "cmtp-service"}  # at least


def caller(request, body, secret):
    """The DID of who calls; PermissionError where it is not the node that says so."""
    headers = request.headers
    parameters = headers.get("signature-input", "").removeprefix("cmtp=")
    path, _, query = request.path.partition("?")
    values = {"@method": request.command, "@path": path, "@query": f"?{query}", "@signature-params": parameters}
    covered = re.findall(r'"([^"]+)"', parameters.partition(")")[0]) + ["@signature-params"]
    text = "\n".join(f'"{name}": {values.get(name) or ", ".join(headers.get_all(name, []))}' for name in covered)
    encoded = lambda digest: base64.b64encode(digest).decode()
    signature = f"cmtp=:{encoded(hmac.digest(secret, text.encode('latin-1'), 'sha256'))}:"
    is_signed = hmac.compare_digest(signature.encode(), headers.get("signature", "").encode())
    if not is_signed or not SIGNED <= set(covered):
        raise PermissionError("not signed by the node")
    if headers["content-digest"] != f"sha-256=:{encoded(hashlib.sha256(body).digest())}:":
        raise PermissionError("signed for another body")
    if headers["cmtp-service"] != SERVICE or time.time() >= int(re.search(r"expires=(\d+)", parameters)[1]):
        raise PermissionError("signed for another service, or too late")
    return headers["cmtp-caller"]


class Greeter(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        try:
            status, text = 200, f"Hello, {caller(self, body, SECRET)}!\n"
        except PermissionError as error:
            status, text = 403, f"{error}\n"
        self.send_response(status)
        self.send_header("content-type", "text/plain")
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    do_POST = do_GET


if __name__ == "__main__":
    SECRET = open(sys.argv[1], "rb").read().removeprefix(b"\xef\xbb\xbf").strip()
    server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2]) if len(sys.argv) > 2 else 8080), Greeter)
    print(f"greeter listens on {server.server_port}", flush=True)
    server.serve_forever()
