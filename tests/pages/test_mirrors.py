"""The blocks of the guide to mirrors. cmtp-client/mirror/test/guide.test.js starts this."""

import os
import re
import shutil
from pathlib import Path

from blocks import ROOT, first
from shell import until
from test_guides import Page


class Install(Page):
    """It needs npm's registry, so it runs outside tests/pages/run."""

    def test_install(self):
        # npm keeps the user's registry and cache.
        kept = {name: value for name, value in os.environ.items() if re.search("^npm_config_|_proxy$|^NODE_EXTRA", name, re.IGNORECASE)}
        kept = {"npm_config_userconfig": Path.home() / ".npmrc", "npm_config_cache": Path.home() / ".npm", **kept}
        shell = self.shell(**kept)
        shutil.copytree(ROOT / "cmtp-client/mirror", shell.home / "cmtp-client/mirror", ignore=shutil.ignore_patterns("node_modules"))
        shell.run("services/mirrors.md", "npm ci")
        self.assertIn("cmtp-mirror keep", shell.type("~/.local/bin/cmtp-mirror --help"))


class Mirror(Page):
    def test_mirror(self):
        installed = Path(os.environ["CARGO_TARGET_DIR"], "mirror")
        shell = self.shell(path=[self.folder])
        (self.folder / "cmtp-mirror").symlink_to(installed / "src/main.js")
        (shell.home / "node_modules").symlink_to(installed / "node_modules")
        shell.start("cmtpd serve --http 127.0.0.1:8080")
        self.log_in(shell)
        shell.type("NODE_DID=$(cmtpd did) && cmtp id persona add mirror && cmtp id export mirror -o mirror.persona --no-passphrase")
        shell.type("cmtp put cmtp://127.0.0.1/0x001:color blue && cmtp pub cmtp://127.0.0.1/notices hello")
        shell.type("cmtp call cmtp://127.0.0.1/0xS:echo --data hi --receipt proof --save response.cmtp")
        policy = first("services/mirrors.md", "cedar").replace("did:key:z6Mk…", shell.value("cmtp id show mirror"))
        shell.write(".local/share/cmtpd/policies/mirror.cedar", policy)
        shell.type("cmtpd reload")

        serves = {"cmtp-mirror": "[0-9a-f]{64}"}
        key = re.search(serves["cmtp-mirror"], shell.run("services/mirrors.md", "CMTP_IDENTITY", serves=serves))[0]
        shell.stop()
        self.assertIn(key, shell.run("services/mirrors.md", "--public-for-ever", serves=serves))
        shell.start(f"cmtp-mirror keep {key} --peer 127.0.0.1:4480 --data copy", "4482")
        for path in "log/0/checkpoint", "state/0xS:0x001:color", "channel/notices/1":
            until(f"the keeper has {path}", lambda path=path: shell.attempt(f"curl -fsS -o /dev/null http://127.0.0.1:4482/{path}")[0] == 0)
        auditor = self.shell("auditor", NODE_DID=shell.value("cmtpd did"))
        shutil.copy(shell.home / "response.cmtp", auditor.home)
        auditor.run("services/mirrors.md", "curl -fO")
        shell.save("services/mirrors.md", "Corestore", "peer.mjs")
        self.assertRegex(shell.type(f"KEY={key} node peer.mjs"), r"(?s)hello.*\d+ bytes for cmtp verify")
