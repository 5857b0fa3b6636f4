"""Runs the README's examples. A comment after `print` is the line that it must print."""

import re
import shutil

from world import ROOT


def run_examples(world, url):
    readme = (ROOT / "cmtp-client/sdk/python/README.md").read_text()
    examples = re.findall(r"^```python\n(.*?)^```", readme, re.MULTILINE | re.DOTALL)
    assert len(examples) >= 7
    shutil.copy(ROOT / "cmtp-server/demo/greeter.wasm", world.folder)
    # One process saves time. Each example has its own variables, so it must import what it uses.
    code = f"for example in {examples!r}: exec(example, {{}})"
    expected = re.findall(r"print\(.*\)  # (.*)", "".join(examples))
    assert world.script(code, CMTP_URL=url, OPENAI_API_KEY="unused").splitlines() == expected
