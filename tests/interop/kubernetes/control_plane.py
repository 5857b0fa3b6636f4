"""etcd, kube-apiserver and kube-controller-manager on loopback."""

import json
import os
import secrets
import ssl
import subprocess
import time
import urllib.request
from pathlib import Path

# The address of this machine in the pods' network.
GATEWAY = "10.88.0.1"
SERVER = "https://127.0.0.1:6443"
CONTROLLERS = "cronjob,disruption,endpointslice,garbagecollector,job,namespace,pvc-protection,serviceaccount,statefulset"


def run(*command, check=True, **options):
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=240, **options)
    assert not check or done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done


def until(what, attempt, seconds=120):
    """Returns the first true result of `attempt`. An OSError counts as false."""
    end, error = time.monotonic() + seconds, None
    while time.monotonic() < end:
        try:
            if result := attempt():
                return result
        except OSError as raised:
            error = raised
        time.sleep(0.3)
    raise AssertionError(f"timed out until {what}; the last error was {error}")


class ControlPlane:
    def __init__(self, folder: Path):
        self.folder, self.token = folder, secrets.token_hex(16)
        key, certificate, tokens = (folder / name for name in ("api.key", "api.pem", "tokens.csv"))
        make_certificate(certificate, key, "IP:127.0.0.1")
        tokens.write_text(f"{self.token},admin,admin,system:masters\n")
        self.tls = ssl.create_default_context(cafile=certificate)
        os.environ["KUBECONFIG"] = str(folder / "kubeconfig")
        run("kubectl", "config", "set-cluster", "test", f"--server={SERVER}", f"--certificate-authority={certificate}")
        run("kubectl", "config", "set-credentials", "admin", f"--token={self.token}")
        run("kubectl", "config", "set-context", "test", "--cluster=test", "--user=admin")
        run("kubectl", "config", "use-context", "test")
        self.processes = []
        self.start("etcd", f"--data-dir={folder}/etcd")
        self.start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            f"--advertise-address={GATEWAY}",
            "--service-cluster-ip-range=10.96.0.0/24",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={tokens}",
            f"--service-account-issuer={SERVER}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
        )
        until("the API server is up", lambda: self.request("GET", "/api/v1/namespaces/default"))
        self.start(
            "kube-controller-manager",
            f"--kubeconfig={folder}/kubeconfig",
            "--leader-elect=false",
            "--secure-port=0",
            f"--flex-volume-plugin-dir={folder}/plugins",
            f"--controllers={CONTROLLERS}",
        )

    def start(self, *command):
        with open(self.folder / f"{command[0]}.log", "w") as log:
            self.processes.append(subprocess.Popen(command, stdout=log, stderr=log))

    def request(self, method, path, body=None):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"authorization": f"Bearer {self.token}", "content-type": kind}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(SERVER + path, data, headers, method=method)
        with urllib.request.urlopen(request, context=self.tls, timeout=30) as response:
            return json.load(response)


def make_certificate(certificate, key, name):
    subject = ["-subj", "/CN=test", "-addext", f"subjectAltName={name}"]
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *subject, "-keyout", key, "-out", certificate)
