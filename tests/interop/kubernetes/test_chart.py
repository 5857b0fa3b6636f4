"""The Helm chart, with the values of docs/operations/kubernetes.md. tests/interop/kubernetes/run starts this."""

import json
import os
import re
import secrets
import shutil
import threading
import tomllib
import unittest

from control_plane import GATEWAY, run, until
from release import (
    CHART,
    CLUSTER,
    FLEET,
    HOST,
    VALUES,
    Release,
    folder,
    kubelet,
    value_options,
    without_tls,
    writes,
)
from storage import Storage


class Values(unittest.TestCase):
    def test_lint_passes_in_each_mode(self):
        for values in ([VALUES], [VALUES, CLUSTER], [FLEET], ["image: {repository: cmtpd}"]):
            run("helm", "lint", "--strict", CHART, *value_options(*values))

    def test_the_version_is_the_products(self):
        version = run("cmtpd", "--version").stdout.split()[1]
        self.assertIn(f'"cmtpd:{version}"', run("helm", "template", "api", CHART, "--set=image.repository=cmtpd").stdout)

    def test_the_file_of_cmtpd_init_works_with_policies(self):
        written, rendered = folder / "init.toml", folder / "rendered.toml"
        run("cmtpd", "init", written)
        written.write_bytes(b"\xef\xbb\xbf" + written.read_bytes().replace(b"\n", b"\r\n"))
        options = [*value_options(VALUES, CLUSTER, "podAnnotations:"), f"--set-file=config={written}"]
        annotations = re.search("annotations: (.*)", run("helm", "template", "api", CHART, *options).stdout)[1]
        rendered.write_text(json.loads(annotations)["cmtpd.toml"], newline="")
        self.assertEqual(tomllib.loads(rendered.read_bytes().decode())["policy"], {"folder": "/etc/cmtpd/policies"})

    def test_a_subchart_has_names_of_its_own(self):
        parent = folder / "parent"
        shutil.copytree(CHART, parent / "charts/cmtpd")
        (parent / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
        rendered = run("helm", "template", "shop", parent, "--set=cmtpd.enabled=true,cmtpd.image.repository=cmtpd").stdout
        self.assertEqual(set(re.findall('^  name: "?([-a-z]+)', rendered, re.MULTILINE)), {f"shop-cmtpd{it}" for it in ("", "-quic", "-pods", "-check", "-installed")})

    def test_a_mistake_names_its_cause(self):
        for values, cause in [
            ("image: {repository: ''}", "set image.repository"),
            ("mode: flock", "mode"),
            ("mode: fleet", "needs fleet.keySecret"),
            ("{mode: fleet, fleet: {keySecret: api-tls}}", "every node would have it"),
            ("{mode: fleet, fleet: {keySecret: a}}", "needs the tables"),
            ("config: 'fleet.id = \"a\"'", "set mode: fleet"),
            ("mode: cluster", "needs joinSecret"),
            ("image: {repository: 'cmtpd:1'}", "repository"),
            ("{mode: cluster, joinSecret: a}", "needs the value policies"),
            ("{mode: cluster, joinSecret: a, policies: {a.cedar: ''}}", "no HTTPS Service"),
            ("config: 'https = {listen = \"0.0.0.0:8443\", plain = true}'", "without encryption"),
            ("replicas: 3", "replicas"),
            ("policies: {orders: ''}", "orders"),
            ("config: '[https'", "not TOML"),
            ("config: 'data = \"/srv\"'", "the chart sets them"),
            ("config: '[https]'", "0.0.0.0:8443"),
            ("config: 'https.listen = \"127.0.0.1:8443\"'", "0.0.0.0:8443"),
            ("config: 'https.listen = \"0.0.0.0:443\"'", "0.0.0.0:8443"),
            ("{config: 'policy.folder = \"a\"', policies: {a.cedar: ''}}", "remove policy.folder"),
        ]:
            with self.subTest(values):
                self.assertIn(cause, run("helm", "template", "api", CHART, *value_options(VALUES, values), check=False).stderr)


class Pods(Release):
    def test_a_single_node_keeps_its_proofs(self):
        self.helm(VALUES)
        did, key = self.cmtpd("did"), self.cmtpd("api-key", "add", "billing")
        status, link = self.call(key)
        self.assertEqual(status, "200")
        self.assertIn("cmtpd_", run("curl", "-sf", f"http://{self.endpoints('api-pods', 'metrics')[0]}/metrics").stdout)

        self.cmtp("id", "new", "--no-passphrase")
        self.cmtpd("policy", "allow", "orders", "--as", self.cmtp("id", "show"))
        [address] = self.endpoints("api-quic", "quic")
        self.assertEqual(self.cmtp("call", f"cmtp://{address}/orders/v1/orders", "--login", "--pin", did), "ok")

        first = self.pod(0)
        self.renew_certificate()
        self.assertEqual(self.call(key)[0], "200")
        self.assertIs(self.pod(0), first)

        self.helm(VALUES.replace("prefixes = []", 'prefixes = ["config"]'))
        self.assertIsNot(self.pod(0), first)
        self.assertEqual(first.process.returncode, 0)
        self.kubectl("scale", "statefulset", "api", "--replicas=2")
        self.wait()
        self.assertEqual(self.endpoints("api", "https"), [f"{self.pod(0).address}:8443"])

        run("helm", "uninstall", "api", "--namespace", self.namespace, "--cascade=foreground")
        self.kubectl("wait", "--for=delete", "statefulset/api", "--timeout=100s")
        self.helm(VALUES)
        self.assert_proofs([link], key, did)

    def test_a_single_node_loads_new_policies_without_a_restart(self):
        policies = CLUSTER.replace("mode: cluster", "mode: single")
        self.helm(VALUES, policies)
        pod, key = self.pod(0), self.cmtpd("api-key", "add", "billing")
        self.assertEqual(self.call(key)[0], "200")
        self.assertRegex(self.cmtpd("status"), "health +ok")
        self.assertIn("orders#0", self.cmtpd("policy", "check"))
        self.helm(VALUES, policies, "policies: {closed.cedar: 'forbid (principal in Group::\"api_key/orders\", action, resource);'}")
        until("the policy applies", lambda: self.call(key)[0] == "403")

        for mistake, cause in [("config: 'state.prefixs = []'", "prefixs"), ("policies: {closed.cedar: forbid}", "closed.cedar")]:
            with self.assertRaisesRegex(AssertionError, "pre-upgrade"):
                self.helm(VALUES, policies, mistake)
            self.assertIn(cause, kubelet.pod(self.namespace, "api-check").log.read_text())
        self.assertIs(self.pod(0), pod)

    def test_a_lost_volume_starts_no_new_node(self):
        self.helm(VALUES)
        # A release of an earlier chart has no such ConfigMap. The upgrade creates one whose time has passed.
        self.kubectl("delete", "configmap", "api-installed")
        self.helm(VALUES)
        old = self.pod(0)
        self.kubectl("delete", "pvc", "data-api-0", "--wait=false")
        self.kubectl("delete", "pod", "api-0")
        until("the new pod exits", lambda: self.pod(0) is not old and self.pod(0).process.poll() is not None)
        self.assertIn("has no node", self.pod(0).log.read_text())

        run("helm", "uninstall", "api", "--namespace", self.namespace, "--cascade=foreground")
        self.kubectl("wait", "--for=delete", "statefulset/api", "--timeout=100s")
        self.helm(VALUES)

    def test_plain_http_is_on_port_80(self):
        self.helm(without_tls(VALUES), "service: {https: {type: ClusterIP}}")
        self.assertIn("80/TCP", re.sub(r":\d+/", "/", self.kubectl("get", "service", "api").stdout))
        [address] = until("the Service has the pod", lambda: self.endpoints("api", "http"))
        options = ["--oauth2-bearer", self.cmtpd("api-key", "add", "billing"), "-H", f"host: {HOST}"]
        self.assertEqual(run("curl", "-sf", *options, f"http://{address}/").stdout, "ok")

    def test_a_cluster_survives_an_upgrade_and_a_lost_volume(self):
        self.helm(VALUES, CLUSTER)
        did, key = self.cmtpd("did"), self.cmtpd("api-key", "add", "billing", number=1)
        self.assertEqual(self.endpoints("api", "https"), [])
        self.cmtp("id", "new", "--no-passphrase")
        self.assertEqual(len(self.endpoints("api-quic", "quic")), 3)
        for address in self.endpoints("api-quic", "quic"):
            self.cmtp("login", f"cmtp://{address}", "--pin", did, "--yes")

        # Every pod restarts, with a new address.
        results, done, old = {}, threading.Event(), [self.pod(number) for number in range(3)]

        def write():
            while not done.wait(0.3):
                body = secrets.token_hex(8)
                results[body] = self.call(key, "-d", body, service="api-pods")

        writer = threading.Thread(target=write)
        writer.start()
        try:
            self.helm(VALUES.replace("orders:8080", "orders:8081"), CLUSTER)
        finally:
            done.set()
            writer.join()
        self.assertEqual([pod.process.returncode for pod in old], [0, 0, 0])
        links = {body: link for body, (status, link) in results.items() if status == "200"}
        self.assertGreater(len(links), 0.75 * len(results), results)
        self.assertTrue(all(writes.count(body) == 1 for body in links))
        self.assertTrue(all(writes.count(body) <= 1 for body in results))

        self.assertEqual(self.call(key, service="api-pods")[0], "200")
        self.cmtpd("cluster", "apply", "--yes")
        self.assertEqual(self.call(key, service="api-pods")[0], "503")

        self.kubectl("delete", "pvc", "data-api-0", "--wait=false")
        self.restart(0)
        self.assertEqual(self.cmtpd("did"), did)
        self.assertNotIn("node.key", self.pod(0).exec("ls", "/var/lib/cmtpd/node").stdout)
        self.wait()
        self.assert_proofs(links.values(), key, did, service="api-pods")

        def evict(name):
            path = f"/api/v1/namespaces/{self.namespace}/pods/{name}/eviction"
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
            return self.kubectl("create", "--raw", path, "-f", "-", input=json.dumps(eviction), check=False)

        until("a drain evicts one pod", lambda: evict("api-1").returncode == 0)
        self.assertIn("disruption budget", evict("api-2").stderr)

    def test_a_single_node_becomes_a_cluster(self):
        self.helm(VALUES)
        did, key = self.cmtpd("did"), self.cmtpd("api-key", "add", "billing")
        _, link = self.call(key)
        self.helm(VALUES, CLUSTER, wait=False)
        until("the new pods wait", lambda: "waiting to join" in self.pod(2).log.read_text())
        self.restart(0)
        self.wait()
        self.cmtpd("cluster", "apply", "--yes")
        self.assertIn("orders#0", self.cmtpd("policy", "check", number=2))
        self.assertEqual(self.cmtpd("did", number=2), did)
        self.assert_proofs([link], key, did, service="api-pods")
        self.assertEqual(self.call(key, service="api-pods")[0], "200")

        with self.assertRaisesRegex(AssertionError, "this release is a cluster"):
            self.helm(VALUES)

    def test_a_cluster_is_restored_after_it_lost_every_volume(self):
        self.helm(VALUES, CLUSTER)
        did, key = self.cmtpd("did"), self.cmtpd("api-key", "add", "billing")
        _, link = self.call(key, service="api-pods")
        self.cmtpd("keys", "export-root", "/tmp/root.key", "--no-passphrase")
        self.cmtpd("backup", "/tmp/backup")
        saved = self.pod(0).folder / "tmp"

        old = self.pod(0)
        self.kubectl("delete", "pvc", "--all", "--wait=false")
        self.helm(VALUES, "maintenance: true", wait=False)
        until("the pod runs without a node", lambda: self.pod(0) is not old)
        run("cp", "--archive", saved / "backup", saved / "root.key", self.pod(0).folder / "tmp")
        self.cmtpd("restore", "/tmp/backup", "--root", "/tmp/root.key", "--keep-api-keys")
        self.helm(VALUES)
        self.assert_proofs([link], key, did)
        self.helm(VALUES, CLUSTER, wait=False)
        until("the new pods wait", lambda: "waiting to join" in self.pod(2).log.read_text())
        self.restart(0)
        self.wait()
        self.assertEqual(self.call(key, service="api-pods")[0], "200")
        self.assertEqual(self.cmtpd("did", number=1), did)

    def test_a_fleet_scales_erases_and_retires(self):
        storage = Storage(folder / "s3", GATEWAY)
        self.addCleanup(storage.close)
        variables = {**storage.environment(), "AWS_ALLOW_HTTP": "true"}
        key_file, keys_file, settings = folder / "fleet.key", folder / "orders.json", folder / "fleet.toml"
        fleet = run("cmtpd", "fleet", "init", key_file).stdout.strip()
        key, erased = (run("cmtpd", "api-key", "add", name, "--file", keys_file).stdout.strip() for name in ("ada", "acme"))
        values = FLEET.replace("fleet:z6Mk…", fleet).replace("s3://evidence", "s3://records")
        settings.write_text(f'archive.url = "s3://records/prod"\nfleet.id = "{fleet}"')

        def outside(*command, **options):
            return run(*command, env={**os.environ, **variables, "CMTP_HOME": str(self.home)}, **options)

        def status():
            return outside("cmtpd", "fleet", "status", "--api-keys", keys_file, "--config", settings, check=False)

        self.apply_secret("api-fleet", f"--from-file={key_file}")
        self.apply_secret("api-keys", f"--from-file={keys_file}")
        self.apply_secret("api-s3", *(f"--from-literal={name}={value}" for name, value in variables.items()))
        self.helm(values)
        until("the fleet has no problem", lambda: self.pod(0).exec("cmtpd", "fleet", "status", check=False).returncode == 0)
        self.assertEqual(self.cmtpd("fleet", "status").count("running"), 3)
        self.assertEqual(self.endpoints("api-quic", "quic"), [])
        addresses = until("the Service has all pods", lambda: len(it := self.endpoints("api", "https")) == 3 and it)
        link = ["-o", "/dev/null", "-w", "%header{cmtp-proof}"]
        links = [self.curl(address, "/v1/orders", "--oauth2-bearer", key, *link) for address in addresses]
        for address in addresses:
            self.curl(address, "/v1/orders", "--oauth2-bearer", erased, "--data", "private")
        self.assert_proofs(links, key, fleet)

        self.helm(values, "fleet: {replicas: 2}")
        until("api-2 has stopped", lambda: "stopped" in status().stdout)
        self.assert_proofs(links, key, fleet)
        run("cmtpd", "api-key", "remove", "acme", "--file", keys_file)
        self.assertIn("api-1 does not have the keys", status().stderr)
        self.apply_secret("api-keys", f"--from-file={keys_file}")
        for command in ["erase", "--user", "api_key/acme"], ["retire", "api-2"]:
            outside("cmtpd", "fleet", *command, "--config", settings, "--key", key_file, "--yes")
        until("the erasure is done", lambda: status().returncode == 0, seconds=200)
        self.assertEqual(outside("cmtp", "audit", "search", "s3://records/prod", "--text", "private").stdout, "")
        self.assertIn("retired", outside("cmtp", "audit", "verify", "s3://records/prod", "--pin", fleet).stdout)
        self.assert_proofs(links, key, fleet)
