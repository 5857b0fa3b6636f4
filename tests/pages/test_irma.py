"""The blocks of the IRMA guide, with irmago's programs and its demo scheme. tests/tests/irma.rs starts this."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

from blocks import ROOT, fenced, first
from shell import await_port
from test_guides import Page

CARD = "irma-demo.RU.studentCard"


class Irma(Page):
    def install_scheme(self, shell):
        """Installs the demo scheme as the default one, with its servers on loopback."""
        schemes = shell.home / ".local/share/irma/irma_configuration"
        shutil.copytree(Path(os.environ["CMTP_IRMA"], "schemes"), schemes)
        description = schemes / "irma-demo/description.xml"
        description.write_text(re.sub("(<Url>|<TimestampServer>)[^<]*", r"\1http://127.0.0.1:8089/", description.read_text()))
        shell.type(f"yivi irma scheme sign {schemes}/irma-demo/sk.pem {schemes}/irma-demo && cp -r {schemes} schemes")
        shell.start("timestamps 127.0.0.1:8089", "")
        await_port(8089)

    def test_irma(self):
        installed = os.environ["CMTP_IRMA"]
        shell = self.shell(path=[installed])
        self.install_scheme(shell)
        shell.run("identity/irma.md", "genrsa")
        shell.write("irma.json", first("identity/irma.md", "json").replace("https://irma.node.example", "https://127.0.0.1:8088"))
        shell.start("yivi irma server --config irma.json", "")
        await_port(8088)
        table = first("identity/irma.md", "toml").replace("https://irma.node.example", "http://127.0.0.1:8088")
        shell.write("node.toml", table.replace("/etc/cmtpd", str(shell.home)))
        shell.type("cmtpd issuer check yivi --config node.toml")

        shell.start("cmtpd serve")
        [policy] = [text for language, text in fenced("identity/irma.md") if language == "text"]
        shell.write(".local/share/cmtpd/policies/operator.cedar", policy)
        shell.type("cmtpd reload && cmtp id new --no-passphrase && DID=$(cmtpd did)")

        university = "http://127.0.0.1:8090"
        shell.start(f"yivi irma server --port 8090 --url {university} --schemes-update 0 --privkeys {installed}/keys", "")
        await_port(8090)
        attributes = {"university": "Radboud", "studentCardNumber": "1", "studentID": "1", "level": "PhD"}
        request = {"@context": "https://irma.app/ld/request/issuance/v2", "credentials": [{"credential": CARD, "attributes": attributes}]}
        issuance = json.loads(shell.value(f"curl -fsS {university}/session --json '{json.dumps(request)}'"))
        shell.type(f"wallet phone schemes '{json.dumps(issuance['sessionPtr'])}'")

        def scan(found):
            await_port(48680)
            # yivi may exit with its result before the wallet has the last response.
            subprocess.run([f"{installed}/wallet", "phone", "schemes", found[0]], cwd=shell.home, check=False)

        # The wallet has no camera, and the machine has only loopback.
        session = "yivi irma session --noqr --disable-schemes-update --url http://127.0.0.1:port"
        shell.substitutions = {"yivi irma session": session, "pbdf.sidn-pbdf.email.email": f"{CARD}.university"}
        shell.replies[r'\{"u":.*\}'] = scan
        result = shell.run("identity/irma.md", "--sign").partition("Session result:")[2]
        shell.write("signature.json", json.dumps(json.JSONDecoder().raw_decode(result.strip())[0]["signature"]))
        shell.run("identity/irma.md", "@signature.json")

        shell.type("export CMTP_HOME=~/caller && cmtp id new --no-passphrase && cmtp login cmtp://$DID@node.example --yes")
        if "CMTP_ALL" in os.environ:
            modules = subprocess.check_output(["go", "env", "GOMODCACHE"], text=True).strip()
            shell.type(f"ln -s {ROOT}/cmtp-client . && export GOMODCACHE={modules} GOCACHE={os.environ['GOCACHE']} GOPROXY=off")
            # With the flags of tests/install, Go reuses the compiled packages.
            shell.type("""export GOFLAGS="'-gcflags=all=-N -l -dwarf=false' -ldflags=-s" CGO_ENABLED=0""")
        else:
            # Linking takes long, so the default tests use the program that tests/install has built.
            shell.substitutions["go run -C cmtp-client/examples/irma ./attestation"] = f"{installed}/attestation"
        self.assertIn('university = "Radboud"', shell.run("identity/irma.md", "./attestation"))
