"""Each block with commands or code outside docs/reference has a test, or is on the list in untested.py."""

import os
import re
import shlex
import subprocess
import unittest
from pathlib import Path

from blocks import ROOT, block, commands, fenced, programs
from untested import UNTESTED

DOCS = ROOT / "docs"
PAGES = ["../README.md", *(str(it.relative_to(DOCS)) for it in DOCS.rglob("*.md") if it.parent.name != "reference")]
TESTS = ["pages/test_*.py", "interop/*/test_pages.py", "packaging/install", "packaging/try.sh"]
# A call of a `Shell`, or of blocks.py.
CALLS = [r'\.(?:run|repeat|save)\("(\S+\.md)", "(.+?)"', r"blocks\.py (\S+\.md) '(.+?)'"]
# Tests that read a page themselves: the page, a text of each block, and the test's file in tests/tests.
ELSEWHERE = [
    ("quic/browser.md", ["examples/web", "http.server", "policy allow", "cmtp verify", "import { connect"], "../interop/web/guide.test.mjs"),
    ("quic/nats-system.md", ["call.Via + subject"], "readme.rs"),
    ("quic/nodejs.md", ["requireCaller", "@node.example"], "sdk.rs"),
    ("gateway/own-credentials.md", ["def name_user"], "apps/django_server.py"),
    ("quic/python.md", ["RequireCaller", "@node.example"], "sdk.rs"),
    ("operations/scaling.md", ["cmtp login"], "../interop/fleet/test_signed.py"),
]


def untested_commands():
    for page, text, _ in UNTESTED:
        found = [it for program in programs(page) for it in commands(program) if text in it]
        assert found, f"{page} has no command with {text!r}; remove it from untested.py"
        yield from found


class Inventory(unittest.TestCase):
    def test_each_block_has_a_test(self):
        sources = "".join(it.read_text() for pattern in TESTS for it in (ROOT / "tests").glob(pattern))
        named = [it for call in CALLS for it in re.findall(call, sources)]
        for page, texts, file in ELSEWHERE:
            self.assertIn(page, (ROOT / "tests/tests" / file).read_text())
            named += [(page, text) for text in texts]
        tested = {(page, block(page, text)) for page, text in named}
        missing = []
        for page in PAGES:
            listed = [text for name, text, _ in UNTESTED if name == page]
            for language, text in fenced(page):
                # A shell block needs an entry for each command but an export, and code needs one entry.
                parts = [it for it in commands(text) if not it.startswith("export ")] if language == "sh" else [text]
                is_listed = parts and all(any(it in part for it in listed) for part in parts)
                if text in programs(page) and (page, text) not in tested and not is_listed:
                    missing.append(f"{page}:\n{text}")
        if missing:
            self.fail("no test runs these blocks; see tests/README.md\n" + "\n".join(missing))

    def test_the_untested_commands_parse(self):
        ours = [words for it in untested_commands() if (words := re.search(r"(?:^| exec \S+ )(cmtpd? .*)", it))]
        self.assertTrue(ours)
        for found in ours:
            program, *arguments = shlex.split(found[1], comments=True)
            # The program checks the arguments before `--help`, and does nothing.
            subprocess.run([Path(os.environ["CMTP_BIN"], program), *arguments, "--help"], check=True, stdout=subprocess.DEVNULL)
