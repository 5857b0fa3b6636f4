"""Django's login form and a FastAPI payment leave no secret anywhere. `tests/run withholding` runs this.

Each case runs twice, with a new value each time. The value at a listed path must be nowhere. The one at a path
that is not listed must be in every copy of the journal, which shows that the search would find the other.
"""

import base64
import collections
import gzip
import hashlib
import http.client
import io
import json
import os
import re
import secrets
import socket
import subprocess
import zipfile
from pathlib import Path
from urllib.parse import urlencode

import places
from scene import Node, Scene
from storage import until

SHOP, SITE, CONSOLE = "localhost", "site.test", "console.test"
BODY_MAX = 1 << 17
COPIES = {"journal", "backup", "export", "archive", "console"}
# A form and a query must escape these.
PASSWORD_END = " &ü/+"
Reply = collections.namedtuple("Reply", "status headers body")


def new_card():
    return f"4{secrets.randbelow(10**15):015}"


class WithholdingNode(Node):
    def configure(self, tables):
        self.config.write_text(f"""
            listen = "127.0.0.1:0"
            data = "{self.data}"
            console = "{CONSOLE}"
            access-log = true
            body-max = {BODY_MAX}
            journal.segment-bytes = {self.scene.SEGMENT}
            log = {{ interval-ms = 50, merge-delay = 2 }}
            http = {{ listen = "{self.http[0]}:{self.http[1]}" }}
            https = {{ listen = "127.0.0.1:{self.port}", plain = true, rate = 1000000 }}
            {self.scene.archive_table}
            [[route]]
            {tables}
        """)


class Withholding(Scene):
    SEGMENT = 1 << 16

    def start(self, api, application, route):
        """Starts `application`, which is a script with its arguments, and a node in front of it."""
        with socket.create_server(("127.0.0.1", 0)) as listener:
            script, *arguments = application
            command = [os.environ["CMTP_PYTHON"], Path(__file__).with_name(script), str(listener.fileno()), *arguments]
            with open(self.folder / "application.log", "w") as log:
                process = subprocess.Popen(command, pass_fds=[listener.fileno()], stdout=log, stderr=log)
            url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        self.collector = places.Collector()
        self.addCleanup(self.collector.close)
        self.api, self.proofs = api, []
        self.node = WithholdingNode(self, "node", f'api = "{api}"\nto = "{url}"\n{route}')
        self.node.start(RUST_LOG="debug", OTEL_EXPORTER_OTLP_ENDPOINT=self.collector.url)
        self.pin = self.node.did
        self.staff_name = f"staff-{secrets.token_hex(8)}"
        self.staff = self.node.cmtpd("api-key", "add", self.staff_name, "--for", "console", "--group", "console").stdout.strip()

    def send(self, host, path, body=None, headers=None):
        """A body that is a list is sent in chunks. A response that is cut has the status None."""
        connection = http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=60)
        self.addCleanup(connection.close)
        connection.request("GET" if body is None else "POST", path, body, {"host": host, **(headers or {})})
        response = connection.getresponse()
        try:
            return Reply(response.status, response.headers, response.read())
        except http.client.IncompleteRead as cut:
            return Reply(None, response.headers, cut.partial)

    def look(self, path, accept="*/*"):
        reply = self.send(CONSOLE, path, headers={"authorization": f"Bearer {self.staff}", "accept": accept})
        self.assertEqual(reply.status, 200, reply.body)
        return reply.body

    def listed_calls(self):
        calls, cursor = [], {}
        while True:
            page = json.loads(self.look(f"/{self.api}/calls?{urlencode(cursor)}"))
            calls += page["calls"]
            if not page["cursor"]:
                return calls
            cursor = {"cursor": page["cursor"]}

    def read_console(self):
        """Returns the lists, each call's page and each proof. Saves the proofs too."""
        calls = self.listed_calls()
        texts = [json.dumps(calls).encode(), self.look(f"/{self.api}/calls?format=csv"), self.look(f"/{self.api}/usage")]
        for call in calls:
            query = urlencode({"user": call["user"]} if call["user"] else {})
            texts.append(self.look(f"/{self.api}/proofs/{call['name']}?{query}", "text/html"))
        with zipfile.ZipFile(io.BytesIO(self.look(f"/{self.api}/proofs"))) as download:
            download.extractall(self.folder / "proofs")
        self.proofs = sorted(self.folder.glob("proofs/**/*.cmtp"))
        self.assertEqual(len(self.proofs), len(calls))
        return b"\n".join([*texts, places.with_inflated(places.files_in(self.folder / "proofs"))])

    def wait_for_summaries(self, fill):
        """Only a finished segment has a summary, so `fill` must add a large call."""
        count = int(self.node.metric("journal_length"))
        for _ in range(3):
            fill()

        def cover_the_calls():
            return {it for entries in places.summaries_in(self.node.data).values() for it in entries} >= set(range(count))

        until("the summaries have all calls", cover_the_calls)

    def read_places(self):
        """Stops the node, and returns the bytes of each place."""
        node, backup, export, keys = self.node, self.folder / "backup", self.folder / "export", self.folder / "export.keys"
        found = {"console": self.read_console(), "metrics": (node.page("/metrics") + node.health()).encode()}
        node.cmtpd("backup", backup)
        self.assertEqual(node.stop(), 0)
        self.cmtp("audit", "export", node.data, export, "--with-keys", keys)
        pieces = places.pieces_in(node.data, self.pin)
        archived = places.pieces_in_archive(self.storage, node)
        self.assertEqual(len(archived), len(pieces))
        objects = [it for bucket in ("records", "keys") for it in self.storage.list(f"{bucket}/{self.prefix}/")]
        self.assertIn(" DEBUG ", node.log.read_text())
        return found | {
            "journal": places.decrypted(pieces),
            "backup": places.decrypted(places.pieces_in(backup, self.pin)),
            "export": places.decrypted(places.pieces_in_export(export, keys, self.pin)),
            "archive": places.decrypted(archived),
            "summaries": places.decrypted_summaries(node.data, pieces),
            "files of the node": places.files_in(node.data),
            "files of the backup": places.files_in(backup),
            "files of the export": places.files_in(export),
            "objects": b"\n".join(it.encode() + self.storage.request("GET", it) for it in objects),
            "log": node.log.read_bytes(),
            "spans": b"\n".join(self.collector.received),
        }

    def check(self, withheld, stored, host, headers=None, copies=COPIES):
        """`withheld` and `stored` have the values of each case by its name. The latter must be in `copies`."""
        in_path, in_query = secrets.token_hex(8), secrets.token_hex(8)
        self.send(host, f"/{in_path}?{in_query}", headers=headers)
        self.wait_for_summaries(lambda: self.send(host, "/filler", bytes(self.SEGMENT), headers))
        found = self.read_places()

        def places_of(value):
            forms = places.forms(value.encode() if isinstance(value, str) else value)
            return {place for place, data in found.items() if any(it in data for it in forms)}

        self.maxDiff = None
        self.assertEqual({case: places_of(it) for case, it in withheld.items() if places_of(it)}, {})
        self.assertEqual({case: copies - places_of(it) for case, it in stored.items() if copies - places_of(it)}, {})
        # The other places have no bodies, so they get controls of their own.
        self.assertEqual(places_of(in_query), COPIES | {"summaries"})
        self.assertGreaterEqual(places_of(in_path), COPIES | {"summaries", "log", "spans"})
        self.assertGreaterEqual(places_of(self.staff_name), {"files of the node", "files of the backup"})
        self.assertGreaterEqual(places_of(self.pin.removeprefix("did:key:")), {"files of the export", "objects"})

    def check_evidence(self):
        """Verifies each proof, and audits the journal."""
        verdicts = self.cmtp("verify", "--pin", self.pin, *self.proofs).stdout
        self.assertEqual(verdicts.count("authentic: "), len(self.proofs), verdicts)
        self.assertIn(" api-keys ", self.cmtp("audit", "entries", self.node.data, "--type", "api-keys").stdout)
        for options in [], ["--policies", "journal"]:
            audit = self.cmtp("audit", "verify", self.node.data, "--pin", self.pin, *options)
            self.assertRegex(audit.stdout, "^sound")
        self.assertEqual(places.journal.Audit(places.files_of(self.node.data, self.pin)).run()["open"], 0)


class Django(Withholding):
    def submit(self, path, **fields):
        """Gets the form, and posts it as a browser does."""
        form = self.send(SITE, f"{path.rstrip('/').lower()}/")
        token = re.search(r'name="csrfmiddlewaretoken" value="(\w+)"', form.body.decode())[1]
        headers = {"cookie": form.headers["set-cookie"].split(";")[0], "content-type": "application/x-www-form-urlencoded"}
        return self.send(SITE, path, urlencode({"csrfmiddlewaretoken": token, **fields}), headers)

    def log_in(self, path, user, right):
        """Returns the password of each case, without its end."""
        values = collections.defaultdict(lambda: secrets.token_hex(8), {"right password": right})

        def post(case, path, **fields):
            return self.submit(path, username=user, password=values[case] + PASSWORD_END, **fields)

        reply = post("right password", f"{path}/")
        self.assertEqual(reply.status, 302)
        self.assertIn("sessionid=", "".join(reply.headers.get_all("set-cookie")))

        reply = post("wrong password", f"{path}/")
        self.assertEqual((reply.status, b"Please enter a correct username" in reply.body), (200, True))

        reply = post("wrong CSRF token", f"{path}/", csrfmiddlewaretoken="a" * 64)
        self.assertEqual((reply.status, b"CSRF verification failed" in reply.body), (403, True))

        query = urlencode({"password": values["redirect"] + PASSWORD_END})
        reply = self.send(SITE, f"{path}?{query}")
        self.assertEqual((reply.status, reply.headers["location"]), (301, f"{path}/?{query}"))

        # APPEND_SLASH can't redirect a POST. The page of that error lists the form's fields.
        reply = post("error page", path)
        self.assertEqual((reply.status, values["error page"].encode() in reply.body), (500, True))

        reply = self.send(SITE, f"{path.upper()}/?password={values['page for an unknown path']}")
        self.assertEqual((reply.status, values["page for an unknown path"].encode() in reply.body), (404, True))
        return values

    def test_no_password_is_stored(self):
        # [WHD-1] [WHD-3]
        passwords = {name: secrets.token_hex(8) for name in ("ada", "bob")}
        application = ["login_site.py", self.folder / "site.sqlite", *(f"{name}={it}{PASSWORD_END}" for name, it in passwords.items())]
        self.start("site", application, f'public = ["{SITE}"]\nauth = "api"\nwithhold-request = ["/login"]\nkeep-secrets = ["/signin*"]')
        withheld = self.log_in("/login", "ada", passwords["ada"])
        stored = self.log_in("/signin", "bob", passwords["bob"])
        self.assertEqual([it["path"] for it in self.listed_calls() if it["user"] == "api/ada"], ["/login/"])
        # [LOK-23] The console withholds a password even under keep-secrets.
        self.check(withheld, stored, SITE, copies=COPIES - {"console"})
        self.check_evidence()


class FastApi(Withholding):
    def setUp(self):
        super().setUp()
        lists = 'withhold-request = ["/v1/payments*"]\nwithhold-response = ["/v1/payments/cards/*"]'
        limit = '[[route.limit]]\ngroup = "api_key/gold"\nconcurrency = 100'
        self.start("shop", ["payments_api.py"], f'public = ["{SHOP}"]\nstore-max = "all"\n{lists}\n{limit}')
        self.key = self.node.cmtpd("api-key", "add", "acme", "--for", "shop", "--expires", "30d").stdout.strip()
        self.node.cmtpd("api-key", "set", "acme", "--for", "shop", "--group", "shop", "--group", "gold")
        self.authorization = {"authorization": f"Bearer {self.key}"}

    def expect(self, status, path, body=None, headers=None):
        headers = {**self.authorization, "content-type": "application/json", **(headers or {})}
        reply = self.send(SHOP, path, json.dumps(body) if isinstance(body, dict) else body, headers)
        self.assertEqual(reply.status, status, reply.body)
        return reply

    def pay(self, path):
        """Returns the card of each case."""
        cards = collections.defaultdict(new_card)

        def payment(case):
            return {"card": cards[case], "amount": 7}

        self.assertIn(cards["success"][-4:].encode(), self.expect(201, path, payment("success")).body)
        self.assertIn(cards["invalid"].encode(), self.expect(422, path, {"card": cards["invalid"]}).body)
        reply = self.expect(422, path, {"card": cards["invalid, with gzip"]}, {"accept-encoding": "gzip"})
        self.assertIn(cards["invalid, with gzip"].encode(), gzip.decompress(reply.body))
        self.expect(403, f"{path}/refunds", payment("denied"))
        self.expect(403, f"{path}/refunds?card={cards['denied query']}", b"")

        query = "%" + cards["percent-encoded query"].encode().hex("%")
        headers = {
            "x-card": cards["header"],
            "x-hex": cards["header in hex"].encode().hex(),
            "x-base64": base64.b64encode(f"card={cards['header in Base64']}".encode()).decode(),
        }
        self.expect(201, f"{path}?card={query}", payment("success"), headers)

        self.expect(201, f"/v1/%{ord(path[4]):x}{path[5:]}", payment("escaped path"))
        self.expect(404, path.upper(), payment("upper case"))
        self.expect(404, path.replace("v1/", "v1//"), payment("two slashes"))
        reply = self.expect(307, f"{path}/?card={cards['final slash']}", payment("final slash"))
        self.assertIn(cards["final slash"], reply.headers["location"])
        return cards

    def upload(self, path):
        """Returns the card of each case, and a digest from which a card could be guessed."""
        cards = collections.defaultdict(new_card)
        chunks = [cards["start of an upload"].encode(), b" " * 2 * BODY_MAX, cards["end of an upload"].encode()]
        self.assertIn(hashlib.md5(b"".join(chunks)).hexdigest().encode(), self.expect(200, path, chunks).body)
        cards["digest of an upload"] = hashlib.sha256(b"".join(chunks)).digest()

        card = cards["rejected upload"].encode()
        self.assertIn(card, self.expect(422, f"{path}?strict=true", [card, b" " * 2 * BODY_MAX]).body)

        body = (cards["request with gzip"] * 20).encode()
        self.assertNotIn(cards["request with gzip"].encode(), gzip.compress(body))
        self.assertIn(hashlib.md5(body).hexdigest().encode(), self.expect(200, path, gzip.compress(body), {"content-encoding": "gzip"}).body)
        return cards

    def download(self, path):
        """Returns the card of each case, which only the response has."""
        cards = collections.defaultdict(new_card)
        for case, status, rest, headers in [
            ("response", 200, "one?", {}),
            ("response with gzip", 200, "one?", {"accept-encoding": "gzip"}),
            ("streamed response", 200, "all?", {}),
            ("cut response", None, "all?fails=true&", {}),
        ]:
            reply = self.expect(status, f"{path}/{rest}backwards={cards[case][::-1]}", headers=headers)
            self.assertIn(cards[case].encode(), gzip.decompress(reply.body) if headers else reply.body)
        return cards

    def test_no_card_is_stored(self):
        # [WHD-1] [WHD-2] [WHD-3]
        forbids = (f'forbid (principal, action, resource in Fqmn::"0xS:shop:v1:{it}:refunds");\n' for it in ("payments", "orders"))
        (self.node.data / "policies/refunds.cedar").write_text("".join(forbids))
        self.node.cmtpd("reload")
        until("the policy applies", lambda: self.send(SHOP, "/v1/orders/refunds", b"", self.authorization).status == 403)
        withheld, stored = (self.pay(it) | self.download(f"{it}/cards") for it in ("/v1/payments", "/v1/orders"))
        withheld["unknown key"] = card = new_card()
        self.expect(401, f"/v1/payments?card={card}", {"card": card}, {"authorization": "Bearer unknown"})
        self.check(withheld, stored, SHOP, self.authorization)
        self.check_evidence()

    def test_no_upload_is_stored(self):
        # [WHD-3]
        withheld, stored = (self.upload(f"{it}/batches") for it in ("/v1/payments", "/v1/orders"))
        self.check(withheld, stored, SHOP, self.authorization)
        self.check_evidence()

    def test_only_the_callers_proof_shows_what_they_sent(self):
        card, own, kept = new_card(), self.folder / "own.cmtp", self.folder / "kept.cmtp"
        sent, other = self.folder / "sent.json", self.folder / "other.json"
        sent.write_text(json.dumps({"card": card, "amount": 7}))
        other.write_text(json.dumps({"card": card, "amount": 8}))
        options = ["--token", self.key, "--pin", self.pin, "-H", "content-type: application/json"]
        self.cmtp("call", f"http://{SHOP}:{self.node.port}/v1/payments", *options, "--data", f"@{sent}", "--save", own)
        shown = json.loads(self.cmtp("inspect", own, "--json").stdout)
        self.cmtp("audit", "show", self.node.data, shown["headers"]["request"]["message-id"], "--pin", self.pin, "--save", kept)
        self.assertEqual(json.loads(self.cmtp("inspect", kept, "--json").stdout)["seal"]["hash"], shown["seal"]["hash"])

        for proof, body, code in (own, sent, 0), (own, other, 4), (kept, sent, 4):
            self.cmtp("verify", proof, "--pin", self.pin, "--body", body, code=code)
        self.assertIn("the body of the request is withheld", self.cmtp("verify", kept, "--pin", self.pin).stdout)
        self.check({"inline proof": card}, {}, SHOP, self.authorization)
