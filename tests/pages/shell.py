"""A reader's terminal, into which a test types the manual's blocks."""

import contextlib
import os
import re
import select
import signal
import socket
import subprocess
import time
from pathlib import Path

from blocks import block, steps

PATIENCE = 360
LISTENS = "cmtpd listens on"
PASSPHRASE = "correct horse battery staple"
REPLIES = {r"[Pp]assphrase[^\n]*: $": PASSPHRASE, r"\[y/N\] $": "y"}
# Reads commands that end in a zero byte. Standard input remains the terminal.
LOOP = """set -o pipefail
while IFS= read -r -d '' -u "$1" typed; do eval "$typed"; printf '\\n=====%s=====\\n' $?; done"""


class Shell:
    """A bash with an empty home directory, which is also its working directory. It ends with the test.

    `substitutions` replace the page's placeholders. `replies` has the input for each prompt, or a function of the
    prompt's match that returns the input or None. A reply is only for a command that waits. To get a value from the
    output of an earlier command, read `transcript`.
    """

    def __init__(self, test, home, path=(), **variables):
        self.home = Path(home)
        self.home.mkdir(exist_ok=True)
        self.substitutions, self.replies, self.logs = {}, dict(REPLIES), []
        self.transcript = ""
        search = os.pathsep.join([*map(str, path), os.environ["CMTP_BIN"], os.environ["PATH"]])
        environment = {"HOME": self.home, "PATH": search, "LANG": "C.UTF-8", "NO_COLOR": "1", **variables}
        self.terminal, inner = os.openpty()
        reader, self.writer = os.pipe()
        command = ["setsid", "--ctty", "bash", "-c", LOOP, "bash", str(reader)]
        streams = {"stdin": inner, "stdout": inner, "stderr": inner}
        self.process = subprocess.Popen(command, cwd=self.home, env=environment, pass_fds=[reader], **streams)
        os.close(inner)
        os.close(reader)
        test.addCleanup(self.close)

    def close(self):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        os.close(self.terminal)
        os.close(self.writer)
        # unittest shows this only for a test that fails.
        for log in self.logs:
            print(f"== {log.name}", log.read_text()[-2000:], sep="\n")

    def run(self, page, text, before=None, serves=None):
        """Types a block, apart from its untested commands, and returns the output. Each command must succeed.

        `before` has a function to call before each command with a given text, for a step that the page has in prose.
        `serves` has a text of each command that keeps running, with a pattern of its output to wait for.
        """
        commands = steps(page, text)
        before, serves, output = before or {}, serves or {}, ""
        for part in [*before, *serves]:
            assert any(part in it for it in commands), f"the block of {page} has no command with {part!r}"
        for command in commands:
            for part, action in before.items():
                if part in command:
                    action()
            ready = next((it for part, it in serves.items() if part in command), None)
            output += self.type(self.fill(command)) if ready is None else self.start(self.fill(command), ready)
        return output

    def repeat(self, page, text):
        """Types a block, and repeats its last command until that succeeds."""
        *commands, last = map(self.fill, steps(page, text))
        for command in commands:
            self.type(command)
        until(f"{last} succeeds", lambda: self.attempt(last)[0] == 0)

    def save(self, page, text, name, above=""):
        """Writes a block of code to a file."""
        self.write(name, above + self.fill(block(page, text)))

    def fill(self, text):
        for old, new in self.substitutions.items():
            text = text.replace(old, str(new))
        return text

    def write(self, name, text):
        (self.home / name).write_text(text)

    def type(self, command):
        """Runs a command that must succeed, and returns its output."""
        status, output = self.attempt(command)
        assert status == 0, f"$ {command}\n{output}\nexited {status}"
        return output

    def value(self, command):
        """Returns a command's standard output."""
        return self.type(f"{command} 2>/dev/null").strip()

    def attempt(self, command):
        """Runs a command, and returns its exit code and output."""
        print(f"$ {command}")
        os.write(self.writer, command.encode() + b"\0")
        deadline, received, answered = time.monotonic() + PATIENCE, b"", 0
        while True:
            output = received.decode(errors="replace").replace("\r\n", "\n")
            if end := re.search(r"\n=====(\d+)=====\n", output):
                print(output[: end.start()])
                self.transcript += output[: end.start()]
                return int(end[1]), output[: end.start()]
            for prompt, reply in self.replies.items():
                if found := re.compile(prompt).search(output, answered):
                    answered = found.end()
                    if (line := reply(found) if callable(reply) else reply) is not None:
                        os.write(self.terminal, f"{line}\n".encode())
            left = max(deadline - time.monotonic(), 0)
            assert select.select([self.terminal], [], [], left)[0], f"$ {command}\n{output}\nis still running"
            received += os.read(self.terminal, 1 << 16)

    def start(self, command, ready=LISTENS):
        """Runs a command as in a second terminal, until its output has the pattern `ready`. Returns that output."""
        log = self.home / f"background-{len(self.logs)}.log"
        log.touch()
        self.logs.append(log)
        pid = self.type(f"{{ exec {command}\n}} >{log} 2>&1 & echo $!").strip()

        def is_ready():
            is_running = Path("/proc", pid).exists()
            found = re.search(ready, log.read_text())
            assert found or is_running, f"$ {command}\n{log.read_text()}\nhas exited"
            return found

        until(f"{command} is ready", is_ready)
        return log.read_text()

    def stop(self):
        """Stops the newest background command."""
        self.type("kill $! && { wait $! || true; }")


def until(what, attempt):
    """Returns the first true result of `attempt`. An OSError counts as false."""
    deadline = time.monotonic() + PATIENCE
    while (begun := time.monotonic()) < deadline:
        with contextlib.suppress(OSError):
            if result := attempt():
                return result
        time.sleep(min(0.05 + time.monotonic() - begun, 1))
    raise AssertionError(f"timed out until {what}")


def await_port(port):
    until(f"port {port} is open", lambda: socket.create_connection(("127.0.0.1", port)).close() is None)
