"""A provider whose device flow differs as Keycloak's, Google's and Entra ID's do: quirks.py KIND TOKEN-FILE"""
import base64
import hashlib
import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qsl

KIND, TOKEN = sys.argv[1], Path(sys.argv[2])
challenges = []


class Provider(BaseHTTPRequestHandler):
    def reply(self, status, value):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())

    def do_GET(self):
        if self.path == "/jwks":
            return self.reply(200, json.loads(TOKEN.with_name("jwks").read_text()))
        endpoints = {"device_authorization_endpoint": f"{URL}/device", "token_endpoint": f"{URL}/token"}
        return self.reply(200, {"issuer": URL, "jwks_uri": f"{URL}/jwks", **endpoints})

    def do_POST(self):
        form = dict(parse_qsl(self.rfile.read(int(self.headers["content-length"])).decode()))
        if self.path == "/device":
            challenges.append(form.get("code_challenge"))
            page = "verification_url" if KIND == "google" else "verification_uri"
            return self.reply(200, {"device_code": "d", "user_code": "U", page: URL, "expires_in": 60, "interval": 1})
        proof = base64.urlsafe_b64encode(hashlib.sha256(form.get("code_verifier", "").encode()).digest())
        if KIND == "keycloak" and proof.rstrip(b"=").decode() != challenges[-1]:
            return self.reply(400, {"error": "invalid_grant"})
        if KIND == "google" and form.get("client_secret") != "public":
            return self.reply(400, {"error": "invalid_request", "error_description": "Missing required parameter: client_secret"})
        if KIND == "declined":
            return self.reply(400, {"error": "authorization_declined"})
        return self.reply(200, {"id_token": TOKEN.read_text()})

    def log_message(self, *_):
        pass


server = HTTPServer(("127.0.0.1", 0), Provider)
URL = f"http://127.0.0.1:{server.server_port}"
print(URL, flush=True)
server.serve_forever()
