"""MCP servers, agents, and a node in front of a server. All of them use only the loopback interface."""

import json
import os
import re
import socket
import subprocess
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
BIN, TOOLS = (Path(os.environ[name]) for name in ("CMTP_BIN", "CMTP_MCP"))
NODE_JS = TOOLS / "node/bin/node"
MODULES = TOOLS / "npm/node_modules"
CURRENT, PREVIOUS = "2026-07-28", "2025-11-25"
SDKS = ["python-1", "python-2", "typescript-1", "typescript-2"]
PATIENCE = 120


class World:
    """A folder, and the processes that end with it."""

    def __init__(self, folder):
        self.folder, self.processes = folder, []
        self.env = os.environ | {"CMTP_HOME": str(folder / "home"), "CMTPD_DATA": str(folder / "data"), "NODE_PATH": str(MODULES)}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in reversed(self.processes):
            process.kill()
            process.wait()

    def run(self, *command, codes=(0,)):
        done = subprocess.run(command, env=self.env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=5 * PATIENCE, check=False)
        assert done.returncode in codes, f"{command}\n{done.stdout}\n{done.stderr}"
        return done.stdout.strip()

    def start(self, name, *command, ready=r"listens on (http://[\d.:]+)"):
        """Starts a server, and returns the group of `ready` in its output."""
        log = self.folder / f"{name}.log"
        with log.open("w") as file:
            self.processes.append(subprocess.Popen(command, env=self.env, stdin=subprocess.DEVNULL, stdout=file, stderr=file))
        until(lambda: re.search(ready, log.read_text()) or self.processes[-1].poll() is not None, log.read_text)
        found = re.search(ready, log.read_text())
        assert found, log.read_text()
        return found[1]

    def agent(self, sdk, url, revision, credential):
        """Returns what an agent has seen."""
        language, version = sdk.split("-")
        command = [TOOLS / sdk / "bin/python", HERE / "agent.py"] if language == "python" else [NODE_JS, HERE / "agent.mjs", version]
        return json.loads(self.run(*command, url, revision, credential))


class Server:
    def __init__(self, world, sdk):
        language, version = sdk.split("-")
        self.sdk, self.file = sdk, world.folder / "runs"
        self.file.touch()
        python = [TOOLS / sdk / "bin/python", HERE / "server.py", self.file]
        self.url = world.start("server", *(python if language == "python" else [NODE_JS, HERE / "server.mjs", self.file, version]))

    def take_runs(self):
        """Returns the tools that have run since the last time."""
        runs = self.file.read_text().split()
        self.file.write_text("")
        return runs

    def await_run(self, tool):
        """Like `take_runs`, once `tool` has run."""
        until(lambda: tool in self.file.read_text().split(), self.file.read_text)
        return self.take_runs()


class Node:
    """A node that serves `server` as the MCP API `tools`."""

    def __init__(self, world, server, https="", tables="", route=""):
        self.world, self.data, self.proofs = world, world.folder / "data", []
        port = free_port()
        self.origin = f"{'http' if 'plain' in https else 'https'}://localhost:{port}"
        self.config = world.folder / "cmtpd.toml"
        self.config.write_text(f"""
            listen = "127.0.0.1:0"
            [[route]]
            api = "tools"
            to = "{server.url}"
            public = ["localhost"]
            mcp = "/mcp"
            {route}
            [https]
            listen = "127.0.0.1:{port}"
            rate = 100000
            {https}
            {tables.replace("ORIGIN", self.origin)}
        """)
        self.address = world.start("node", BIN / "cmtpd", "serve", "--config", self.config, ready=r"listens on (?:cmtp://)?(127[\d.:]+)")
        self.did = self.cmtpd("did")
        if "plain" not in https:
            self.certificate = str(self.data / "certificates/localhost.pem")
            world.env |= {"SSL_CERT_FILE": self.certificate, "NODE_EXTRA_CA_CERTS": self.certificate}

    def cmtpd(self, *arguments):
        return self.world.run(BIN / "cmtpd", *arguments)

    def allow_agent(self, *who):
        """Allows all reads, and the tools `search` and `ask`."""
        self.cmtpd("policy", "allow", "tools/mcp", *who)
        for tool in ["search", "ask"]:
            self.cmtpd("policy", "allow", f"tools/mcp/tools/call/{tool}", *who, "--write")

    def persona(self):
        """Returns the DID with which a door signs."""
        if not (self.world.folder / "persona").exists():
            self.world.run(BIN / "cmtp", "id", "new")
            (self.world.folder / "persona").write_text(re.search(r"did:key:\w+", self.world.run(BIN / "cmtp", "id", "show"))[0])
        return (self.world.folder / "persona").read_text()

    def door(self, *arguments):
        """Starts a caller's door whose scope has the whole API, and returns its origin."""
        name = f"door-{len(self.proofs)}"
        self.proofs.append(self.world.folder / name)
        options = ["--pin", self.did, "--write", "0xS:tools:**", "--listen", "127.0.0.1:0", "--keep", self.proofs[-1]]
        return self.world.start(name, BIN / "cmtp", "door", *arguments, *options)

    def quic_door(self):
        return self.door(f"cmtp://{self.address}", "--for", "tools")

    def calls(self):
        """Returns the API's calls in the journal."""
        lines = self.world.run(BIN / "cmtp", "audit", "search", self.data, "--target", "tools/**", "--json")
        return [json.loads(line) for line in lines.splitlines()]


def check_agent(seen, revision):
    """Checks the report of an agent that may search, but may not refund."""
    assert seen["revision"] == revision
    assert {"search", "refund"} <= set(seen["tools"])
    assert (seen["resource"], seen["prompt"], seen["progress"]) == ("open", "hello", [1])
    assert seen["searches"] == ["found 3 characters", "found 50000 characters"]
    assert seen["approver"] == (None if revision == CURRENT else "ada")
    for error in seen["refunds"]:
        assert error["code"] == (403 if revision == CURRENT else -32003) and re.search("tools.call.refund", error["message"]), error


def until(holds, describe):
    deadline = time.monotonic() + PATIENCE
    while not holds():
        assert time.monotonic() < deadline, describe()
        time.sleep(0.05)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]
