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


def encoded(data):
    return base64.b64encode(data).decode()


def joined(headers, name, bs):
    """Returns a header's values as they are signed. With `;bs`, each is in base64 (RFC 9421 section 2.1.3)."""
    values = [value.strip(" \t") for value in headers.get_all(name, [])]
    return ", ".join(f":{encoded(value.encode('latin-1'))}:" if bs else value for value in values)


def caller(request, body, secret):
    """The DID of who calls; PermissionError where it is not the node that says so."""
    headers = request.headers
    parameters = headers.get("signature-input", "").removeprefix("cmtp=")
    path, _, query = request.path.partition("?")
    values = {"@method": request.command, "@path": path, "@query": f"?{query}", "@signature-params": parameters}
    covered = dict(re.findall(r'"([^"]+)"(;bs)?', parameters.partition(")")[0])) | {"@signature-params": ""}
    text = "\n".join(f'"{name}"{bs}: {values.get(name) or joined(headers, name, bs)}' for name, bs in covered.items())
    signature = f"cmtp=:{encoded(hmac.digest(secret, text.encode('latin-1'), 'sha256'))}:"
    is_signed = hmac.compare_digest(signature.encode(), headers.get("signature", "").encode())
    required = SIGNED | ({"cmtp-peer"} if "cmtp-peer" in headers else set())  # the node that forwarded the call
    if not is_signed or not required <= set(covered):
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
            who, peer = caller(self, body, SECRET), self.headers["cmtp-peer"]
            status, text = 200, f"Hello, {who} of {peer}!\n" if peer else f"Hello, {who}!\n"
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
