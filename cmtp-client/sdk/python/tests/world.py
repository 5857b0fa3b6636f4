"""Real nodes and processes for the tests. CMTP_BIN has `cmtp` and `cmtpd`."""

import json
import os
import re
import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

BIN = Path(os.environ["CMTP_BIN"]).resolve()
ROOT = Path(__file__).resolve().parents[4]
PATIENCE = 150
IS_TUNNELED = os.environ.get("CMTP_TRANSPORT") == "tcp"
POLICIES = """permit (principal, action, resource);
forbid (principal, action, resource in Fqmn::"0xS:forbidden");
"""
SCOPE = json.dumps(["0xS:**", "0xE:**", "0xR:**", "0xA:**", "0xA:code:**", "0xP:**"])


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out: {condition}"
        time.sleep(0.02)
    return result


class World(ExitStack):
    """A folder with an identity in `home`, and the processes that run there."""

    def __init__(self, folder):
        super().__init__()
        self.folder, self.home, self.count = folder, folder / "home", 0
        self.caller = self.identity("home")

    def identity(self, name):
        home = str(self.folder / name)
        self.run("cmtp", "id", "new", "--no-passphrase", CMTP_HOME=home)
        return self.run("cmtp", "id", "show", CMTP_HOME=home)

    def options(self, variables):
        own = {name: value for name, value in os.environ.items() if not name.startswith("CMTP")}
        environment = own | {"CMTP_HOME": str(self.home), "RUST_LOG": "info"} | variables
        return {"cwd": self.folder, "env": environment, "stdin": subprocess.DEVNULL}

    def attempt(self, program, *arguments, **variables):
        command = [BIN / program, *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False, **self.options(variables))

    def run(self, program, *arguments, **variables):
        """Runs `cmtp`, `cmtpd` or a program given by its path, which must succeed."""
        result = self.attempt(program, *arguments, **variables)
        assert result.returncode == 0, f"{program} {arguments}: {result.stdout}{result.stderr}"
        return result.stdout.strip()

    def script(self, code, **variables):
        """Runs Python in a process of its own, which must end by itself and without a warning."""
        result = self.attempt(sys.executable, "-c", code, **variables)
        assert (result.returncode, result.stderr) == (0, ""), code
        return result.stdout.strip()

    def start(self, program, *arguments, **variables):
        self.count += 1
        log = self.folder / f"{self.count}.log"
        with log.open("w") as output:
            process = Process([BIN / program, *arguments], stdout=output, stderr=output, **self.options(variables))
        process.log = log
        self.callback(process.stop)
        return process


class Process(subprocess.Popen):
    def says(self, pattern):
        until(lambda: self.poll() is not None or re.search(pattern, self.log.read_text()))
        match = re.search(pattern, self.log.read_text())
        assert match, f"expected {pattern}, but got: {self.log.read_text()}"
        return match

    def stop(self):
        self.kill()
        self.wait()

    def drain(self):
        self.terminate()
        self.wait(PATIENCE)


class Server:
    """A `cmtpd serve` whose policies permit everything but `0xS:forbidden`."""

    def __init__(self, world, name, routes=""):
        self.world, self.name, self.address = world, name, "127.0.0.1:0"
        (world.folder / f"{name}-policies").mkdir()
        (world.folder / f"{name}-policies/all.cedar").write_text(POLICIES)
        config = f'[policy]\nfolder = "{name}-policies"\n[session]\nread = {SCOPE}\nwrite = {SCOPE}\n{routes}'
        if IS_TUNNELED and "[https]" not in routes:
            with socket.create_server(("127.0.0.1", 0)) as free:
                self.address = f"127.0.0.1:{free.getsockname()[1]}"
            config += f'\n[https]\nlisten = "{self.address}"\nplain = true\ntunnel = true\n'
        (world.folder / f"{name}.toml").write_text(config)

    def start(self):
        """Starts the node, at its previous address if it had one."""
        options = ["--data", self.name, "--config", f"{self.name}.toml", "--listen", self.address]
        self.process = self.world.start("cmtpd", "serve", *options)
        self.address, self.did = self.process.says(r"listens on (\S+) as (did:key:\w+)\s").groups()
        self.url = f"cmtp://{self.did}@{self.address}"
        return self

    def cmtpd(self, *arguments):
        return self.world.run("cmtpd", *arguments, "--data", self.name)

    def json(self, *arguments):
        """Returns the output of a command, or `None` if it fails."""
        result = self.world.attempt("cmtpd", *arguments, "--json", "--data", self.name)
        return json.loads(result.stdout) if result.returncode == 0 else None
