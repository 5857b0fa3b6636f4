"""Phoenix shows one trace from a caller through the node to an API, and jq and syslog-ng read the call's record.

`tests/run traces` starts this in a network namespace with only a loopback interface. So the ports are free, and
Phoenix, which listens on all addresses, reaches nobody.
"""

import json
import os
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.request import urlopen

CMTPD = Path(os.environ["CMTP_BIN"]) / "cmtpd"
SYSLOG_NG = Path(os.environ["CMTP_SYSLOG_NG"])
SHOP = Path(__file__).with_name("shop.py")
PHOENIX = "http://127.0.0.1:6006"
SECRET = "hush-hush"
PATIENCE_SECONDS = 600
CONFIG = """
    listen = "127.0.0.1:0"
    access-log = true
    route = [{ api = "shop", to = "http://127.0.0.1:8080", public = ["*"] }]
    https = { listen = "127.0.0.1:8443", plain = true }
"""
# Each line becomes a line of the output, so one that is not JSON would be missing there.
SYSLOG_CONFIG = r"""
    @version: 3.38
    log {
        source { file("FOLDER/node.log" flags(no-parse)); };
        parser { json-parser(prefix("cmtp.")); };
        destination {
            file("FOLDER/siem.log"
                template("${cmtp.level} ${cmtp.fields.status} ${cmtp.fields.error} ${cmtp.fields.trace_id}\n"));
        };
    };
"""


def until(what: str, look: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        try:
            if found := look():
                return found
        except OSError:
            pass
        time.sleep(0.5)
    raise AssertionError(f"never: {what}")


def listens(port: int) -> bool:
    socket.create_connection(("127.0.0.1", port)).close()
    return True


def environment(**variables: str) -> dict[str, str]:
    """Leaves out the machine's proxies and its own settings for spans."""
    return {"PATH": os.environ["PATH"], "OTEL_EXPORTER_OTLP_ENDPOINT": PHOENIX, **variables}


def run(*command: str | Path, **variables: str) -> str:
    return subprocess.run(command, env=environment(**variables), check=True, stdout=subprocess.PIPE, text=True).stdout


class Traces(unittest.TestCase):
    @classmethod
    def start(cls, name: str, *command: str | Path, **variables: str) -> subprocess.Popen[bytes]:
        with (cls.folder / f"{name}.log").open("w") as log:
            process = subprocess.Popen(command, env=environment(**variables), stdout=log, stderr=log)
        cls.addClassCleanup(process.wait)
        cls.addClassCleanup(process.kill)
        return process

    @classmethod
    def setUpClass(cls) -> None:
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        phoenix = cls.start(
            "phoenix",
            Path(sys.executable).with_name("phoenix"),
            "serve",
            HOME=str(cls.folder),
            OTEL_EXPORTER_OTLP_ENDPOINT="",
            PHOENIX_HOST="127.0.0.1",
            PHOENIX_TELEMETRY_ENABLED="false",
            PHOENIX_ALLOW_EXTERNAL_RESOURCES="false",
            PHOENIX_DISABLE_AGENT_ASSISTANT="true",
        )
        cls.start("api", sys.executable, SHOP, "api", "8080", OTEL_SERVICE_NAME="api")

        def is_up() -> bool:
            assert phoenix.poll() is None, (cls.folder / "phoenix.log").read_text()
            return listens(6006) and listens(8080)

        until("Phoenix and the API listen", is_up)
        config, data = cls.folder / "cmtpd.toml", cls.folder / "data"
        config.write_text(CONFIG)
        node = cls.start("node", CMTPD, "serve", "--config", config, "--data", data, "--log", "json")
        cls.log = cls.folder / "node.log"
        until("the node listens", lambda: node.poll() is not None or " listens on " in cls.log.read_text())
        assert node.poll() is None, cls.log.read_text()
        key = run(CMTPD, "api-key", "add", "acme", "--for", "shop", "--data", data).strip()
        url = f"http://127.0.0.1:8443/v1/orders?coupon={SECRET}"
        cls.call = json.loads(run(sys.executable, SHOP, "call", url, key, OTEL_SERVICE_NAME="caller"))
        with socket.create_connection(("127.0.0.1", 8443)) as stranger:
            stranger.sendall(b"GET /admin HTTP/1.1\r\nhost: shop\r\n\r\n")
            stranger.recv(1)
        node.terminate()
        assert node.wait() == 0, cls.log.read_text()

    def test_one_trace_leads_from_the_caller_to_the_api(self) -> None:
        def all_spans() -> list[Any] | None:
            with urlopen(f"{PHOENIX}/v1/projects/default/spans") as response:
                spans = [it for it in json.load(response)["data"] if it["context"]["trace_id"] == self.call["trace"]]
            return spans if len(spans) >= 4 else None

        spans = until("Phoenix has the four spans", all_spans)
        self.assertEqual(len(spans), 4)
        by_parent = {it["parent_id"]: it for it in spans}
        chain = [by_parent[None]]
        while child := by_parent.get(chain[-1]["context"]["span_id"]):
            chain.append(child)
        self.assertEqual([it["name"] for it in chain], ["check out", "POST", "POST", "store the order"])
        server, client = chain[1]["attributes"], chain[2]["attributes"]
        self.assertEqual(server["url.path"], "/v1/orders")
        self.assertEqual(client["url.full"], "http://127.0.0.1:8080/v1/orders")
        for attributes in (server, client):
            self.assertEqual(attributes["http.response.status_code"], 201)
            self.assertEqual(attributes["cmtp.message.id"], self.call["message"])
        self.assertNotIn(SECRET, json.dumps(spans))

    def test_jq_reads_every_line(self) -> None:
        query = 'select(.target == "access") | .fields | [.status, .user, .error, .micros > 0]'
        records = [json.loads(it) for it in run("jq", "--compact-output", query, self.log).splitlines()]
        self.assertCountEqual(records, [[201, "api_key/acme", None, True], [401, None, "unauthenticated", True]])
        query = f'select(.fields.trace_id == "{self.call["trace"]}") | .fields.id'
        self.assertEqual(run("jq", "--raw-output", query, self.log).strip(), self.call["message"])
        self.assertNotIn(SECRET, self.log.read_text())

    def test_syslog_ng_parses_every_line(self) -> None:
        config, libraries = self.folder / "syslog-ng.conf", SYSLOG_NG / "lib/syslog-ng"
        config.write_text(SYSLOG_CONFIG.replace("FOLDER", str(self.folder)).lstrip())
        files = [f"--{name}={self.folder}/syslog-ng.{name}" for name in ("persist-file", "pidfile", "control")]
        modules = next(libraries.glob("[0-9]*"))
        options = ["--foreground", "--no-caps", f"--cfgfile={config}", f"--module-path={modules}"]
        self.start("syslog-ng", SYSLOG_NG / "sbin/syslog-ng", *options, *files, LD_LIBRARY_PATH=str(libraries))
        output, count = self.folder / "siem.log", self.log.read_text().count("\n")
        until("syslog-ng has passed on every line", lambda: output.read_text().count("\n") == count)
        lines = [it.split() for it in output.read_text().splitlines()]
        self.assertIn(["INFO", "201", self.call["trace"]], lines)
        self.assertIn(["INFO", "401", "unauthenticated"], [it[:3] for it in lines])


if __name__ == "__main__":
    unittest.main()
