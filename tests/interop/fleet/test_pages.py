"""The manual's shell blocks for the archive of a single node."""

import sys
from pathlib import Path

from scene import Scene

sys.path.append(str(Path(__file__).resolve().parents[2] / "pages"))

from blocks import first
from shell import LISTENS, Shell, until


class Pages(Scene):
    def test_a_node_is_archived_audited_and_restored(self):
        self.storage.request("PUT", "evidence")
        shell = Shell(self, self.folder)
        shell.substitutions = {
            "KEY_ID=…": f"KEY_ID={self.storage.ACCESS_KEY}",
            "ACCESS_KEY=…": f"ACCESS_KEY={self.storage.SECRET}",
            "https://s3.example": self.storage.url,
            "/media/stick": self.folder,
            "/var/lib/cmtpd": self.folder / "restored",
        }
        route = f'[[route]]\napi = "orders"\nto = "http://127.0.0.1:{self.api_port}"\npublic = ["localhost"]\n'
        shell.write("cmtpd.toml", f'[https]\nlisten = "127.0.0.1:443"\n{route}{first("operations/scaling.md", "toml")}')
        shell.run("operations/scaling.md", "AWS_REGION", serves={"cmtpd serve": LISTENS})
        shell.type("DID=$(cmtpd did) KEY=$(cmtpd api-key add acme) && cmtpd keys export-root root.key")
        shell.type("export CURL_CA_BUNDLE=~/.local/share/cmtpd/certificates/localhost.pem")
        shell.type('curl -fsS -H "x-api-key: $KEY" "https://localhost/v1/orders/[1-25]" -D headers')
        until("the calls are archived", lambda: "orders/25" in shell.attempt("cmtp audit search s3://evidence/prod")[1])
        shell.run("operations/scaling.md", "--max-age")
        shell.type("cmtp verify order.cmtp --pin $DID")
        shell.run("operations/scaling.md", "rehearsal")

        shell.stop()
        shell.type("rm -r ~/.local/share/cmtpd")
        self.assertIn("these API keys work: orders/acme", shell.run("operations/backup.md", "cmtpd restore"))
        shell.run("operations/backup.md", "restored.toml", serves={"cmtpd serve": LISTENS})
        shell.type("export CURL_CA_BUNDLE=restored/certificates/localhost.pem")
        shell.type("""curl -fsS -H "x-api-key: $KEY" https://localhost$(grep -om1 '/\\.cmtp/\\w*' headers) -o first.cmtp""")
        shell.type("cmtp verify first.cmtp --pin $DID")
