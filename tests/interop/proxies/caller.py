"""A customer who has no identity, and at most an API key."""

import time
from contextlib import ExitStack

import cmtp
from shop import SECRET, TIMEOUT_SECONDS, Call


class Caller(ExitStack):
    def __init__(self, world, shop, home, site):
        super().__init__()
        self.world, self.shop, self.home, self.site = world, shop, home, site
        self.token = ["--token", site.key] if site.key else []

    def attempt(self, *arguments, **variables):
        return self.world.attempt("cmtp", *arguments, *self.token, CMTP_HOME=str(self.home), **variables)

    def connect(self):
        return self.enter_context(cmtp.connect(self.site.url, token=self.site.key, home=self.home))

    def start_door(self):
        """Returns its URL."""
        options = [*self.token, "--listen", "127.0.0.1:0", "--write", f"{self.site.api}/**"]
        self.door = self.world.start("cmtp", "door", self.site.url, *options, CMTP_HOME=str(self.home))
        self.callback(self.door.stop)
        return self.door.says(r"listens on (\S+)\s")[1]

    def check_proofs(self, count):
        """Checks that the API has had `count` calls, and that each has left an authentic proof."""
        folder = self.home / "proofs" / self.site.api
        # A client may leave a stream just before its last seal.
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while list(folder.glob("*.part")) and time.monotonic() < deadline:
            time.sleep(0.02)
        files = sorted(folder.glob("[!.]*"))
        assert ([it.suffix for it in files], len(self.shop.calls)) == ([".cmtp"] * count, count)

        # This home has no pin, so the program fetches the listener's document.
        verify = ["cmtp", "verify", "--pin", self.site.web_did, *files]
        report = self.world.run(*verify, CMTP_HOME=str(self.home.with_name("court")))
        assert report.count(f"authentic: signed by {self.site.did}") == count

        proved = [cmtp.verify(it, node=self.site.did) for it in files]
        assert sorted(Call(it.method, it.path, it.status, it.request or b"", it.body or b"") for it in proved) == sorted(self.shop.calls)
        assert not any(it.is_cut for it in proved)
        for secret in filter(None, [SECRET, self.site.key]):
            assert not any(secret.encode() in it.read_bytes() for it in files)
        return proved
