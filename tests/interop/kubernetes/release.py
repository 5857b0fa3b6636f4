"""One control plane for all tests, the manual's values, and a test case that installs the chart."""

import atexit
import http.server
import os
import re
import secrets
import tempfile
import threading
import unittest
from pathlib import Path

from control_plane import GATEWAY, ControlPlane, make_certificate, run, until
from kubelet import Kubelet, create_network


def yaml_blocks(page):
    return re.findall(r"```yaml\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


ROOT = Path(__file__).resolve().parents[3]
CHART = ROOT / "cmtp-server/helm"
ALERTS = ROOT / "cmtp-server/monitoring/alerts.yaml"
VALUES, CLUSTER, INGRESS, PLATFORM, PRIVATE_AUTHORITY, AUTOSCALING = yaml_blocks("docs/operations/kubernetes.md")
FLEET, SIGNED_CALLS = yaml_blocks("docs/operations/scaling.md")
HOST = "api.example.com"
# The bodies of the writes that have reached the API.
writes = []


class Orders(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("content-length", "2")
        self.end_headers()
        self.wfile.write(b"ok")

    def do_POST(self):
        writes.append(self.rfile.read(int(self.headers["content-length"])).decode())
        self.do_GET()

    def log_message(self, *arguments):
        pass


temporary = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
atexit.register(temporary.cleanup)
folder = Path(temporary.name)
for name in [name for name in os.environ if re.search("_proxy$|^AWS_|^CMTPD?_(?!WEED|BIN)|^HELM_|^XDG_", name, re.IGNORECASE)]:
    del os.environ[name]
os.environ["HOME"] = str(folder)
create_network()
threading.Thread(target=http.server.ThreadingHTTPServer((GATEWAY, 8080), Orders).serve_forever, daemon=True).start()
api = ControlPlane(folder)
atexit.register(lambda: [(it.kill(), it.wait()) for it in api.processes])
kubelet = Kubelet(api, folder, {"orders": GATEWAY})
kubelet.start()
atexit.register(kubelet.close)


def value_options(*texts):
    options = []
    for text in texts:
        path = folder / f"{secrets.token_hex(4)}.yaml"
        path.write_text(text)
        options += ["--values", path]
    return options


def without_tls(values):
    return re.sub("cert = .*\n.*", "plain = true", values)


class Release(unittest.TestCase):
    """The release `api`, in a namespace of its own that admits only `restricted` pods."""

    def setUp(self):
        self.namespace = f"test-{secrets.token_hex(3)}"
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        api.request("POST", "/api/v1/namespaces", {"metadata": {"name": self.namespace, "labels": labels}})
        self.addCleanup(self.clean_up)
        self.certificate, self.home = folder / f"{self.namespace}.pem", folder / self.namespace
        self.renew_certificate()
        self.kubectl("create", "secret", "generic", "api-join", f"--from-literal=secret={secrets.token_hex(32)}")
        until("pods can be created", lambda: api.request("GET", f"/api/v1/namespaces/{self.namespace}/serviceaccounts/default"))

    def clean_up(self):
        # unittest shows this only for a test that fails.
        for log in sorted(folder.glob(f"{self.namespace}.*/log")):
            print(f"\n== {log.parent.name}", *log.read_text().splitlines()[-30:], sep="\n")
        self.kubectl("delete", "cronjob,statefulset", "--all", "--cascade=foreground")

    def kubectl(self, *arguments, **options):
        return run("kubectl", "--namespace", self.namespace, *arguments, **options)

    def helm(self, *values, wait=True):
        run("helm", "upgrade", "--install", "api", CHART, "--namespace", self.namespace, *value_options(*values))
        if wait:
            self.wait()

    def wait(self):
        # `helm --wait` would also wait for the load balancer's address.
        def is_rolled_out():
            for pod in [pod for pod in list(kubelet.pods.values()) if pod.spec["restartPolicy"] != "Never"]:
                self.assertTrue(pod.is_stopping or pod.process.poll() is None, f"{pod.key} has exited")
            return "complete" in self.kubectl("rollout", "status", "statefulset/api", "--timeout=3s", check=False).stdout

        until("the rollout is complete", is_rolled_out, seconds=200)

    def pod(self, number):
        return until(f"api-{number} runs", lambda: kubelet.pod(self.namespace, f"api-{number}"))

    def restart(self, number):
        old = self.pod(number)
        self.kubectl("delete", "pod", f"api-{number}")
        until("the new pod is ready", lambda: self.pod(number) is not old and self.pod(number).is_ready)
        self.assertEqual(old.process.returncode, 0, old.log.read_text())

    def cmtpd(self, *arguments, number=0):
        return self.pod(number).exec("cmtpd", *arguments).stdout.strip()

    def cmtp(self, *arguments):
        return run("cmtp", *arguments, env={**os.environ, "CMTP_HOME": str(self.home)}).stdout.strip()

    def renew_certificate(self):
        key = folder / "tls.key"
        make_certificate(self.certificate, key, f"DNS:{HOST}")
        secret = self.kubectl("create", "secret", "tls", "api-tls", "--cert", self.certificate, "--key", key, "--dry-run=client", "-o=json")
        self.kubectl("apply", "-f", "-", input=secret.stdout)

    def endpoints(self, service, port):
        """Returns the addresses to which a Service sends the port of that name."""
        path = f"/apis/discovery.k8s.io/v1/namespaces/{self.namespace}/endpointslices"
        groups = api.request("GET", f"{path}?labelSelector=kubernetes.io/service-name={service}")["items"]
        return [
            f"{endpoint['addresses'][0]}:{it['port']}"
            for group in groups
            for it in group["ports"] or []
            for endpoint in group["endpoints"] or []
            if it["name"] == port and endpoint["conditions"]["ready"]
        ]

    def curl(self, address, path, *options):
        connection = ["--cacert", self.certificate, "--connect-to", f"::{address}", "--max-time", "20"]
        return run("curl", "-s", *connection, *options, f"https://{HOST}{path}", check=False).stdout

    def listener(self, service):
        """Returns an address that passes the health check, as a load balancer would choose it."""
        status = ["-o", "/dev/null", "-w", "%{http_code}", "--connect-timeout", "2"]
        healthy = (it for it in self.endpoints(service, "https") if self.curl(it, "/.cmtp/healthz", *status) == "200")
        return next(healthy, None)

    def call(self, key, *options, service="api", path="/v1/orders"):
        """Returns the status and the proof's link."""
        address = until("a pod serves HTTPS", lambda: self.listener(service))
        written = ["-o", "/dev/null", "-w", "%{http_code} %header{cmtp-proof}"]
        return tuple(self.curl(address, path, "--oauth2-bearer", key, *written, *options).split(" "))

    def assert_proofs(self, links, key, did, service="api"):
        address, file = until("a pod serves HTTPS", lambda: self.listener(service)), folder / "proof.cmtp"
        for link in links:
            self.curl(address, link, "--oauth2-bearer", key, "-o", file)
            self.assertIn("authentic: signed by", self.cmtp("verify", file, "--pin", did))
            file.unlink()

    def apply_secret(self, name, *options):
        secret = self.kubectl("create", "secret", "generic", name, *options, "--dry-run=client", "-o=json")
        self.kubectl("apply", "-f", "-", input=secret.stdout)
