"""The blocks for the Debian package's services, with its users and directories, and a stand-in for systemctl."""

import os
import subprocess
from pathlib import Path

from blocks import ROOT
from shell import until
from test_guides import Page

# Hides the system's directories, and installs the files of the package.
INSTALL = f"""
mount -t tmpfs none /run
mount -t tmpfs none /var/lib
cp /etc/hosts /run
for directory in /etc /usr/local/bin; do
    mkdir -p /run/upper$directory /run/work$directory
    mount -t overlay -o lowerdir=$directory,upperdir=/run/upper$directory,workdir=/run/work$directory none $directory
done
rm -rf /etc/cmtpd /etc/cmtpd-door /etc/hosts /usr/local/bin/cmtpd
cp /run/hosts /etc
touch /usr/local/bin/cmtpd
mount --bind "$CMTP_BIN/cmtpd" /usr/local/bin/cmtpd
mkdir /etc/cmtpd
echo 'data = "/var/lib/cmtpd"' >/etc/cmtpd/cmtpd.toml
PATH=$PATH:/usr/sbin sh {ROOT}/cmtp-server/debian/postinst configure
"""
ROUTE = '[[route]]\napi = "orders"\nto = "http://127.0.0.1:8080"\n'
HTTPS = 'public = ["api.example.com"]\n[https]\ncert = "/etc/cmtpd/chain.pem"\nkey = "/etc/cmtpd/key.pem"\n'


class Deployment(Page):
    def test_deployment(self):
        self.assertEqual(os.getppid(), 1, "this test mounts over system directories; start it with tests/pages/run")
        subprocess.run(["sh", "-ec", INSTALL], check=True, umask=0o022)
        shell = self.shell(path=[Path(__file__).with_name("shims")], UNITS=ROOT / "cmtp-server/systemd")
        self.serve_api()
        self.make_certificate(shell, "api.example.com")
        shell.type(f"echo '{ROUTE}' >>/etc/cmtpd/cmtpd.toml")
        self.assertIn("did:key:", shell.run("operations/deployment.md", "CMTPD_CONFIG"))

        def assert_served(output):
            [key] = [it for it in output.split() if it.startswith("cmtp_")]
            # The node takes a moment to read a new policy.
            call = f"curl -fsS -H 'x-api-key: {key}' https://api.example.com/v1/orders/7"
            until("the API responds", lambda: shell.attempt(call) == (0, '{"id": 7}'))

        assert_served(shell.run("gateway/shared-door.md", "cmtpd-door@orders"))
        shell.type(f"systemctl stop cmtpd-door@orders && unset CMTPD_DOOR_STATE && echo '{HTTPS}' >>/etc/cmtpd/cmtpd.toml")
        shell.type("rm /var/lib/cmtpd/policies/door-orders.cedar")
        assert_served(shell.run("operations/deployment.md", "api-key add"))
        shell.substitutions["http://10.0.0.11:8443"] = "https://api.example.com"
        shell.run("gateway/load-balancers.md", "systemctl restart")
