"""The guide to NATS services, with its service in each language. The suite nats-micro runs these tests."""

import json
import os
import re
import tempfile
import unittest
from urllib.parse import urlencode
from urllib.request import ProxyHandler, Request, build_opener

from blocks import ROOT, fenced
from shell import Shell

LAYERS = ["origin", "admit", "dispatch", "serve"]


def session():
    """Returns each command of the guide's console blocks, with the output that is shown."""
    blocks = "".join(text for language, text in fenced("quic/nats-services.md") if language == "console")
    return [step.split("\n", 1) for step in re.split(r"^\$ ", blocks, flags=re.MULTILINE)[1:]]


def fetch(url, token, method="GET", accept="application/json"):
    request = Request(url, method=method, headers={"authorization": f"Bearer {token}", "accept": accept})
    with build_opener(ProxyHandler({})).open(request) as response:
        return response.read().decode()


class Micro(unittest.TestCase):
    def setUp(self):
        home = self.enterContext(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        self.shell = Shell(self, home, GOCACHE=os.environ["GOCACHE"], CGO_ENABLED="0", BROWSER="true")

    def test_micro_python(self):
        self.shell.type(f"ln -s {ROOT}/cmtp-server .")
        self.follow_guide()

    def test_micro_nodejs(self):
        self.shell.type(f"ln -s {os.environ['NODE_PATH']} . && cp {ROOT}/tests/interop/nats-micro/shop.mjs .")
        self.follow_guide(lambda: self.shell.start("node shop.mjs", "is ready"))

    def test_micro_go(self):
        self.shell.type(f"cp {ROOT}/tests/interop/nats-micro/{{go.*,shop.go}} . && export GOMODCACHE={os.environ['CMTP_APPS']}/nats-micro")
        self.follow_guide(lambda: self.shell.start("go run shop.go", "is ready"))

    def follow_guide(self, start_service=None):
        """Types the guide's commands. `start_service` replaces the command that starts the Python service."""
        for command, shown in session():
            if "pip install" in command:
                self.shell.type(f"ln -s {os.environ['CMTP_VENV']} nats")
            elif "shop.py" in command and start_service:
                start_service()
            elif command.endswith("&"):
                self.shell.start(command.split(" >")[0], "listens on|is ready")
            else:
                output = self.shell.type(command)
                self.assertRegex(output, "(?s)" + ".*".join(re.escape(it.strip()) for it in shown.split("…")))
        self.check_console(*re.search(r"(http://\S+)/#code=(\S+)", output).groups())

    def check_console(self, url, code):
        token = json.loads(fetch(f"{url}/login", code, "POST"))["token"]
        calls, query = [], ""
        while query is not None:
            page = json.loads(fetch(f"{url}/shop/calls{query}", token))
            calls += page["calls"]
            query = page["cursor"] and f"?cursor={page['cursor']}"
        caller = self.shell.value("cmtp id show")
        listed = [(it["user"] or it["caller"], it["status"]) for it in calls]
        self.assertEqual(listed, [("api_key/billing", 200), (caller, 409), (caller, 200)])
        for call in calls:
            query = urlencode({"user": call["user"]} if call["user"] else {})
            detail = fetch(f"{url}/shop/proofs/{call['name']}?{query}", token, accept="text/html")
            self.assertRegex(detail, "(?s)" + ".*".join(f"{number} {step}" for number, step in enumerate(LAYERS)))
            self.assertIn("shop.orders.create", detail)
