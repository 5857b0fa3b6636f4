#!/usr/bin/env -S python3 -B
"""The manual's code blocks. As a program, it prints the steps of a shell block:  blocks.py PAGE TEXT

A test names a block by its page below docs, and by a text that no other block of that page has.
"""

import re
import sys
import textwrap
from pathlib import Path

from untested import UNTESTED

ROOT = Path(__file__).resolve().parents[2]
# These are configuration or output, apart from console blocks, which tests/tests/readme.rs runs.
OTHER_LANGUAGES = {"caddyfile", "cedar", "console", "haproxy", "json", "nginx", "text", "toml", "yaml"}


def fenced(page):
    """Returns the language and the text of each block."""
    found = re.findall(r"^ *```(\w*)\n(.*?)^ *```", (ROOT / "docs" / page).read_text(), re.MULTILINE | re.DOTALL)
    return [(language, textwrap.dedent(text)) for language, text in found]


def programs(page):
    """Returns the blocks with shell commands or code."""
    return [text for language, text in fenced(page) if language not in OTHER_LANGUAGES]


def block(page, text):
    found = [it for it in programs(page) if text in it]
    assert len(found) == 1, f"{len(found)} blocks of {page} have {text!r}; name exactly one"
    return found[0]


def first(page, language):
    return next(text for it, text in fenced(page) if it == language)


def commands(script):
    """Splits a shell block into its commands."""
    return re.split(r"(?<![\\|])(?<!&&)\n", script.strip())


def steps(page, text):
    """Returns a shell block's commands, apart from the untested ones."""
    skipped = [it for name, it, _ in UNTESTED if name == page]
    return [it for it in commands(block(page, text)) if not any(part in it for part in skipped)]


if __name__ == "__main__":
    print(*steps(*sys.argv[1:]), sep="\n")
