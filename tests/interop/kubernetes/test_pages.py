"""The manual's shell blocks with Helm and kubectl. tests/interop/kubernetes/run starts this."""

import os
import re
import shutil
from pathlib import Path

from control_plane import GATEWAY, make_certificate, until
from release import CLUSTER, FLEET, HOST, ROOT, VALUES, Release, api, folder
from shell import Shell
from storage import Storage


class Pages(Release):
    def setUp(self):
        super().setUp()
        # The reader creates these.
        self.kubectl("delete", "secret", "api-tls", "api-join")
        shims = Path(__file__).with_name("shims")
        self.shell = shell = Shell(self, self.home, [shims], KUBECTL=shutil.which("kubectl"), PODS=folder)
        shell.type(f"umask 077 && mkdir .kube && KUBECONFIG={os.environ['KUBECONFIG']} kubectl config view --flatten >.kube/config")
        shell.type(f"umask 022 && ln -s {ROOT}/cmtp-server .")
        shell.type(f"kubectl config set-context --current --namespace {self.namespace}")
        self.certificate = self.home / "chain.pem"
        make_certificate(self.certificate, self.home / "key.pem", f"DNS:{HOST}")

    def start_storage(self):
        storage = Storage(folder / f"{self.namespace}-s3", GATEWAY)
        self.addCleanup(storage.close)
        storage.request("PUT", "evidence")
        variables = {**storage.environment(), "AWS_ALLOW_HTTP": "true"}
        self.shell.write("s3.env", "".join(f"{name}={value}\n" for name, value in variables.items()))
        self.shell.type("export $(cat s3.env)")

    def maintenance(self):
        """Returns the step of a block that waits for a new api-0 without a node."""
        old = self.pod(0)

        def is_running():
            pod = self.pod(0)
            return pod is not old and pod.reported is not None and pod.exec("pgrep", "sleep", check=False).stdout

        return {"once the new pod runs": lambda: until("api-0 runs without a node", is_running)}

    def install_node(self, values):
        """Installs a single node, and exports its root key. Returns its DID, an API key and the link of a proof."""
        self.shell.write("values.yaml", values)
        self.shell.run("operations/kubernetes.md", "create secret tls")
        output = self.shell.run("operations/kubernetes.md", "api-key add billing")
        did, key = re.search(r"did:key:\w+", output)[0], re.search(r"cmtp_\w+", output)[0]
        status, link = self.call(key)
        self.assertEqual(status, "200")
        self.shell.run("operations/kubernetes.md", "export-root")
        self.assertNotIn("root.key", self.pod(0).exec("ls", "/var/lib/cmtpd").stdout)
        return did, key, link

    def test_a_single_node_is_backed_up_and_restored(self):
        shell = self.shell
        did, key, link = self.install_node(VALUES)
        shell.type(f"DID={did}")
        shell.run("operations/kubernetes.md", "cmtpd backup")
        shell.run("operations/kubernetes.md", "maintenance=true", before=self.maintenance())
        self.assert_proofs([link], key, did)

        shell.type("cp chain.pem ca.crt")
        shell.run("operations/kubernetes.md", "storage-ca")
        self.assertIn("ca.crt", api.request("GET", f"/api/v1/namespaces/{self.namespace}/configmaps/storage-ca")["data"])

    def test_a_single_node_is_restored_from_the_archive(self):
        shell = self.shell
        self.start_storage()
        shell.type("kubectl create secret generic api-s3 --from-env-file s3.env")
        did, key, link = self.install_node(f'envSecret: api-s3\n{VALUES}\n  [archive]\n  url = "s3://evidence/prod"\n')
        [wait] = self.maintenance().values()
        self.kubectl("delete", "pvc", "data-api-0", "--wait=false")
        shell.type("helm upgrade api cmtp-server/helm --values values.yaml --set maintenance=true")
        wait()
        shell.type("kubectl cp root.key api-0:/tmp/root.key")
        shell.run("operations/kubernetes.md", "restore s3://")
        shell.type("helm upgrade api cmtp-server/helm --values values.yaml --wait")
        self.assert_proofs([link], key, did)

    def test_a_cluster_is_installed_and_changed(self):
        shell = self.shell
        shell.write("values.yaml", VALUES)
        shell.write("cluster.yaml", CLUSTER)
        shell.type("kubectl create secret tls api-tls --cert chain.pem --key key.pem")
        self.assertIn("leader", shell.run("operations/kubernetes.md", "api-join"))
        key = self.cmtpd("api-key", "add", "billing")
        self.assertEqual(self.call(key, service="api-pods")[0], "200")
        self.helm(VALUES.replace("orders:8080", "orders:8081"), CLUSTER, wait=False)
        shell.run("operations/kubernetes.md", "cluster apply")
        self.assertEqual(self.call(key, service="api-pods")[0], "503")

    def test_a_fleet_is_installed_and_operated(self):
        shell = self.shell
        self.start_storage()
        fleet = shell.value("cmtpd fleet init fleet.key")
        key, other = (shell.value(f"cmtpd api-key add {name} --file orders.json") for name in ("acme", "globex"))
        shell.type(f"FLEET={fleet} && cmtpd api-key add admin --file console.json --group console")
        shell.write("values.yaml", FLEET.replace("fleet:z6Mk…", fleet).replace("replicas: 3", "replicas: 4"))
        shell.write("fleet.toml", f'archive.url = "s3://evidence/prod"\nfleet.id = "{fleet}"')
        shell.run("operations/scaling.md", "api-fleet")
        shell.repeat("operations/scaling.md", "helm upgrade")
        self.assertIn("[pod/api-maintain", shell.run("operations/troubleshooting.md", "kubectl logs"))

        # Each node gets more than 20 entries.
        for number in range(4):
            for _ in range(21):
                self.curl(f"{self.pod(number).address}:8443", "/v1/orders", "--oauth2-bearer", key)
        self.curl(self.listener("api"), self.call(key)[1], "--oauth2-bearer", key, "-o", self.home / "order.cmtp")
        until("the calls are archived", lambda: shell.attempt("cmtp audit show s3://evidence/prod 3/20 --pin $FLEET")[0] == 0)
        self.assertIn("api_key/acme", shell.run("operations/scaling.md", "cmtp audit show s3://evidence/prod 3"))

        shell.run("operations/scaling.md", "console.json")
        shell.run("operations/scaling.md", "fleet block")
        shell.type("cmtpd api-key remove acme --file orders.json")
        shell.run("operations/scaling.md", "fleet erase")
        shell.repeat("operations/scaling.md", "--api-keys")
        self.assertEqual([self.call(it)[0] for it in (key, other)], ["401", "200"])

        shell.replies[r"(?m)^\$ \Z"] = "exit"
        shell.run("operations/kubernetes.md", "maintenance=api-0", before=self.maintenance())
        old = self.pod(0)
        shell.run("operations/kubernetes.md", "rollout restart")
        self.assertIsNot(self.pod(0), old)

        shell.type("helm upgrade api cmtp-server/helm --values values.yaml --set fleet.replicas=3 --wait")
        self.kubectl("wait", "--for=delete", "pod/api-3", "--timeout=200s")
        shell.run("operations/scaling.md", "retire api-3")
        shell.run("operations/scaling.md", "delete pvc")
        shell.run("operations/scaling.md", "--revoke")
        self.assertIn("revoked", shell.attempt("cmtpd fleet status --config fleet.toml")[1])
