"""The chart on a platform with rules of its own, and the operation of a fleet."""

import json
import os
import shutil
import signal
import subprocess
import urllib.request
from pathlib import Path

from control_plane import GATEWAY, run, until
from release import (
    ALERTS,
    AUTOSCALING,
    CHART,
    FLEET,
    HOST,
    INGRESS,
    PLATFORM,
    PRIVATE_AUTHORITY,
    VALUES,
    Release,
    folder,
    kubelet,
    value_options,
    without_tls,
)
from storage import Storage
from tls_proxy import TlsProxy

USER = 1000680000


class Platform(Release):
    def get(self, *arguments):
        return json.loads(self.kubectl("get", *arguments, "-o=json").stdout)

    def start_storage(self):
        """Starts a storage behind a private authority."""
        self.home.mkdir()
        storage = Storage(self.home / "s3", GATEWAY)
        self.addCleanup(storage.close)
        proxy = TlsProxy(self.home, storage.port)
        self.addCleanup(proxy.close)
        self.variables = storage.environment(proxy.url)
        self.apply_credentials()
        self.kubectl("create", "configmap", "storage-ca", f"--from-file={proxy.authority}")

    def prepare_fleet(self):
        """Returns the values of a fleet whose nodes serve plain HTTP."""
        self.start_storage()
        self.fleet = run("cmtpd", "fleet", "init", self.home / "fleet.key").stdout.strip()
        self.key = run("cmtpd", "api-key", "add", "ada", "--file", self.home / "orders.json").stdout.strip()
        self.apply_secret("api-fleet", f"--from-file={self.home}/fleet.key")
        self.apply_secret("api-keys", f"--from-file={self.home}/orders.json")
        values = without_tls(FLEET).replace("fleet:z6Mk…", self.fleet).replace("s3://evidence", "s3://records")
        return [values, INGRESS, PRIVATE_AUTHORITY]

    def apply_credentials(self, **changed):
        self.apply_secret("api-s3", *(f"--from-literal={name}={value}" for name, value in (self.variables | changed).items()))

    def status(self, pod, path="/v1/orders"):
        options = ["--oauth2-bearer", self.key, "-H", f"host: {HOST}", "-o", "/dev/null", "-w", "%{http_code}", "--max-time", "20"]
        return run("curl", "-s", *options, f"http://{pod.address}:8443{path}", check=False).stdout

    def assert_serving(self, *numbers):
        until(f"the pods {numbers} serve", lambda: all(self.status(self.pod(it)) == "200" for it in numbers))

    def test_restricted_pods_run_as_any_user_behind_an_ingress(self):
        self.kubectl("apply", "-f", Path(__file__).with_name("service-monitor.yaml"))
        self.kubectl("wait", "--for=condition=established", "crd/servicemonitors.monitoring.coreos.com")
        self.kubectl("create", "priorityclass", "gateway", "--value=1000")
        values = [*self.prepare_fleet(), PLATFORM, "{fleet: {replicas: 2}, serviceMonitor: {interval: 15s}}"]
        self.helm(*values)
        self.assert_serving(0, 1)
        until("the fleet has no problem", lambda: self.pod(0).exec("cmtpd", "fleet", "status", check=False).returncode == 0)
        self.assertEqual(self.pod(0).exec("stat", "--format=%u", "/var/lib/cmtpd/node").stdout.strip(), str(USER))

        [rule] = self.get("ingress/api")["spec"]["rules"]
        backend = rule["http"]["paths"][0]["backend"]["service"]
        self.assertEqual(rule["host"], HOST)
        until("the Ingress leads to both pods", lambda: len(self.endpoints(backend["name"], backend["port"]["name"])) == 2)

        monitor = self.get("servicemonitor/api")["spec"]
        selector = ",".join(f"{name}={value}" for name, value in monitor["selector"]["matchLabels"].items())
        services = [it["metadata"] for it in self.get("services", f"--selector={selector}")["items"]]
        targets = [(it["labels"][monitor["jobLabel"]], address) for it in services for address in self.endpoints(it["name"], monitor["endpoints"][0]["port"])]
        self.assertCountEqual(targets, [("cmtpd", f"{self.pod(number).address}:9433") for number in range(2)])

        # The hook's pod remains only if it fails.
        with self.assertRaisesRegex(AssertionError, "pre-upgrade"):
            self.helm(*values, "policies: {broken.cedar: forbid}")
        self.assertIn("broken.cedar", kubelet.pod(self.namespace, "api-check").log.read_text())
        # Pod Security only warns of a template, so these are the admitted pods.
        pods = self.get("pods")["items"]
        self.assertEqual({it["spec"]["containers"][0]["name"] for it in pods}, {"cmtpd", "maintain", "check"})
        for pod in pods:
            self.assertEqual((pod["spec"]["securityContext"]["runAsUser"], pod["spec"]["priority"]), (USER, 1000))
            self.assertEqual(pod["metadata"]["labels"]["team"], "payments")
            self.assertIn("storage-ca", [volume["name"] for volume in pod["spec"]["volumes"]])
        [rule] = [it for it in self.get("networkpolicy/api")["spec"]["ingress"] if it["ports"][0]["port"] == 9433]
        job = next(it for it in pods if it["spec"]["containers"][0]["name"] == "maintain")
        self.assertLessEqual(rule["from"][-1]["podSelector"]["matchLabels"].items(), job["metadata"]["labels"].items())
        with self.assertRaisesRegex(AssertionError, "violates PodSecurity"):
            self.helm(*values, "securityContext: {allowPrivilegeEscalation: true}")

    def test_a_single_node_is_restored_from_its_archive(self):
        self.start_storage()
        values = [VALUES + '  [archive]\n  url = "s3://records/prod"\n', PRIVATE_AUTHORITY, "envSecret: api-s3"]
        self.helm(*values)
        did, key = self.cmtpd("did"), self.cmtpd("api-key", "add", "billing")
        _, link = self.call(key)
        self.cmtpd("keys", "export-root", "/tmp/root.key", "--no-passphrase")
        old = self.pod(0)

        self.kubectl("delete", "pvc", "--all", "--wait=false")
        self.kubectl("delete", "pod", "api-0")
        empty = until("the new pod exits", lambda: (it := self.pod(0)) is not old and it.process.poll() and it)
        self.assertIn("cmtpd restore", empty.log.read_text())
        self.helm(*values, "maintenance: true", wait=False)
        until("the pod runs without a node", lambda: self.pod(0) is not empty and self.pod(0).exec("pgrep", "sleep", check=False).stdout)
        run("cp", "--archive", old.folder / "tmp/root.key", self.pod(0).folder / "tmp")
        self.cmtpd("restore", "s3://records/prod", "--root", "/tmp/root.key")
        self.helm(*values)
        self.assert_proofs([link], key, did)

    def test_one_node_of_a_fleet_stops_while_the_others_serve(self):
        values = self.prepare_fleet()
        self.helm(*values)
        old = [self.pod(number) for number in range(3)]
        self.helm(*values, "maintenance: api-0", wait=False)
        self.kubectl("delete", "pod", "api-0")
        until("api-0 runs without a node", lambda: self.pod(0) is not old[0] and self.pod(0).exec("pgrep", "sleep", check=False).stdout)
        self.assertEqual(self.pod(0).exec("cmtpd", "status", check=False).returncode, 3)
        self.assertIs(self.pod(2), old[2])
        # Another pod that restarts meanwhile serves again.
        self.restart(2)
        self.assert_serving(1, 2)

        self.helm(*values)
        self.assert_serving(0)
        self.assertIs(self.pod(1), old[1])

    def test_the_job_retires_a_node_that_was_scaled_away(self):
        values = [*self.prepare_fleet(), "fleet: {replicas: 2, retireAfter: 1s}"]
        self.helm(*values)
        self.helm(*values, "fleet: {replicas: 1}")
        until("api-1 is retired", lambda: "retired" in self.pod(0).exec("cmtpd", "fleet", "status", check=False).stdout, seconds=400)
        self.kubectl("delete", "pvc", "data-api-1")
        self.helm(*values)
        self.assert_serving(0, 1)

    def test_a_node_serves_during_its_stop_delay(self):
        values = [*self.prepare_fleet(), "fleet: {replicas: 1}"]
        values[0] = values[0].replace("[https]", "[https]\n  stop-delay-ms = 600000")
        self.helm(*values)
        self.assert_serving(0)
        old = self.pod(0)
        self.kubectl("delete", "cronjob,statefulset", "--all", "--wait=false")
        until("the stop delay has begun", lambda: self.status(old, "/.cmtp/healthz") == "503")
        self.assertEqual(self.status(old), "200")
        # A second signal ends the delay.
        os.kill(old.pid, signal.SIGTERM)
        self.assertEqual(old.process.wait(120), 0)

    def test_prometheus_sees_a_node_that_cannot_reach_its_archive(self):
        values = [*self.prepare_fleet(), "fleet: {replicas: 1}"]
        self.apply_credentials(AWS_SECRET_ACCESS_KEY="wrong")
        self.helm(*values, wait=False)
        [address] = until("the Service has the pod", lambda: self.endpoints("api-pods", "metrics"))
        scrape = {"job_name": "cmtpd", "static_configs": [{"targets": [address]}]}
        settings = {"global": {"scrape_interval": "2s", "evaluation_interval": "2s"}, "rule_files": [str(ALERTS)], "scrape_configs": [scrape]}
        (self.home / "prometheus.yml").write_text(json.dumps(settings))
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=metrics", "--web.listen-address=127.0.0.1:9090"]
        prometheus = subprocess.Popen(["prometheus", *options], cwd=self.home, stderr=subprocess.DEVNULL)
        self.addCleanup(lambda: (prometheus.kill(), prometheus.wait()))

        def active_alerts():
            with urllib.request.urlopen("http://127.0.0.1:9090/api/v1/alerts", timeout=20) as response:
                return {it["labels"]["alertname"] for it in json.load(response)["data"]["alerts"]}

        # The second one compares samples that are two minutes apart.
        until("the alerts are pending", lambda: {"CmtpdFleetNodeWaits", "CmtpdArchiveBehind"} <= active_alerts(), seconds=300)
        self.assertFalse(active_alerts() & {"CmtpdRefusesRequests", "CmtpdHttpsNotReady"})

        # A pod reads its credentials only when it starts.
        self.apply_credentials()
        self.kubectl("rollout", "restart", "statefulset/api")
        self.wait()
        self.assert_serving(0)

    def test_an_upgrade_keeps_the_number_of_pods(self):
        # The number is all that matters, so the pods run without a node, and the job without a key.
        values = [FLEET, "{maintenance: true, secrets: [], fleet: {keySecret: api-empty}}"]
        self.apply_secret("api-empty", "--from-literal=fleet.key=none")
        self.variables = {"AWS_ENDPOINT_URL": "http://127.0.0.1:9", "AWS_ACCESS_KEY_ID": "none", "AWS_SECRET_ACCESS_KEY": "none"}
        self.apply_credentials()
        self.helm(*values, wait=False)
        for scaled, (count, own) in enumerate([(3, "fleet: {replicas: null}"), (4, AUTOSCALING), (5, AUTOSCALING)], 4):
            self.helm(*values, own, wait=False)
            self.assertEqual(self.get("statefulset/api")["spec"]["replicas"], count)
            self.kubectl("scale", "statefulset/api", f"--replicas={scaled}")
        target = self.get("horizontalpodautoscaler/api")["spec"]["scaleTargetRef"]
        self.assertEqual(self.get(f"{target['kind']}/{target['name']}")["spec"]["replicas"], 6)

    def test_an_upgrade_with_reused_values_keeps_the_pod(self):
        # `--reuse-values` passes the defaults of the installed chart. These are the first chart's.
        first = folder / f"{self.namespace}-chart"
        shutil.copytree(CHART, first)
        shutil.copy(Path(__file__).with_name("first-values.yaml"), first / "values.yaml")
        run("helm", "install", "api", first, "--namespace", self.namespace, *value_options(VALUES))
        self.wait()
        installed = self.get("statefulset/api")["spec"]["template"]
        run("helm", "upgrade", "api", CHART, "--namespace", self.namespace, "--reuse-values")
        self.assertEqual(self.get("statefulset/api")["spec"]["template"], installed)
        self.helm(VALUES)
        self.assertEqual(self.get("statefulset/api")["spec"]["template"], installed)
