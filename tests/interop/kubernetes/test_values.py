"""The objects that the platform's values render."""

import json
import tomllib
import unittest

from control_plane import run
from release import (
    CHART,
    CLUSTER,
    FLEET,
    INGRESS,
    SIGNED_CALLS,
    VALUES,
    value_options,
    without_tls,
)


def render(*values):
    """Returns the objects by their kind and name. A value that is no text is passed as JSON."""
    texts = [it if isinstance(it, str) else json.dumps(it) for it in values]
    rendered = run("helm", "template", "api", CHART, *value_options(*texts)).stdout
    text = run("kubectl", "patch", "--local", "--type=merge", "--patch={}", "-f", "-", "-o=json", input=rendered).stdout
    objects = json.loads("[" + text.replace("\n}\n{", "\n},\n{") + "]")
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in objects}


def pods(*values):
    objects = render(FLEET, *values)
    return {
        "node": objects["StatefulSet/api"]["spec"]["template"],
        "job": objects["CronJob/api-maintain"]["spec"]["jobTemplate"]["spec"]["template"],
        "hook": objects["Pod/api-check"],
    }


def container(pod):
    return pod["spec"]["containers"][0]


class Values(unittest.TestCase):
    def test_each_kind_of_pod_gets_the_common_values(self):
        fields = {
            "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": []}},
            "automountServiceAccountToken": True,
            "dnsConfig": {"options": [{"name": "ndots", "value": "2"}]},
            "dnsPolicy": "Default",
            "hostAliases": [{"ip": "10.0.0.1", "hostnames": ["s3"]}],
            "imagePullSecrets": [{"name": "registry"}],
            "initContainers": [{"name": "proxy", "image": "proxy", "restartPolicy": "Always"}],
            "nodeSelector": {"pool": "edge"},
            "priorityClassName": "gateway",
            "runtimeClassName": "gvisor",
            "schedulerName": "other",
            "tolerations": [{"operator": "Exists"}],
        }
        volume, mount = {"name": "scratch", "emptyDir": {}}, {"name": "scratch", "mountPath": "/scratch"}
        values = {
            "commonLabels": {"team": "payments"},
            "podLabels": {"tier": "1"},
            "podAnnotations": {"mesh": "false"},
            "podSecurityContext": {"runAsUser": None, "runAsGroup": None, "fsGroup": 1000680000},
            "securityContext": {"readOnlyRootFilesystem": False},
            "extraEnv": [{"name": "A", "value": "b"}],
            "extraVolumes": [volume],
            "extraVolumeMounts": [mount],
        }
        for kind, pod in pods(fields, values).items():
            with self.subTest(kind):
                self.assertEqual({name: pod["spec"].get(name) for name in fields}, fields)
                self.assertLessEqual({"team": "payments", "tier": "1"}.items(), pod["metadata"]["labels"].items())
                self.assertEqual(pod["metadata"]["labels"]["app.kubernetes.io/name"] == "cmtpd", kind == "node")
                self.assertEqual(pod["metadata"]["annotations"]["mesh"], "false")
                user = pod["spec"]["securityContext"]
                self.assertEqual((user["fsGroup"], user["runAsNonRoot"]), (1000680000, True))
                self.assertFalse(user.keys() & {"runAsUser", "runAsGroup"})
                rights = container(pod)["securityContext"]
                self.assertEqual((rights["readOnlyRootFilesystem"], rights["capabilities"]), (False, {"drop": ["ALL"]}))
                self.assertIn({"name": "A", "value": "b"}, container(pod)["env"])
                self.assertIn(volume, pod["spec"]["volumes"])
                self.assertIn(mount, container(pod)["volumeMounts"])

    def test_signed_calls_reach_the_nodes_only_as_the_values_say(self):
        udp, tunnel = {"fleet": {"udp": True}}, {"tunnel": True}
        for values, has_udp, has_tunnel in [
            ([VALUES], True, False),
            ([VALUES, tunnel], True, True),
            ([VALUES, CLUSTER, tunnel], True, True),
            ([FLEET], False, False),
            ([FLEET, tunnel], False, True),
            ([FLEET, udp], True, False),
            ([FLEET, SIGNED_CALLS], True, True),
        ]:
            with self.subTest(values[1:]):
                objects = render(*values, {"networkPolicy": {"enabled": True}})
                node = container(objects["StatefulSet/api"]["spec"]["template"])
                self.assertEqual("--tunnel" in node["args"], has_tunnel)
                self.assertIn(f"--listen={'0.0.0.0' if has_udp else '127.0.0.1'}:4433", node["args"])
                self.assertEqual("Service/api-quic" in objects, has_udp)
                self.assertEqual(any(it["name"] == "quic" for it in node["ports"]), has_udp)
                allowed = objects["NetworkPolicy/api"]["spec"]["ingress"][0]["ports"]
                self.assertEqual({"protocol": "UDP", "port": 4433} in allowed, has_udp)

    def test_the_job_starts_a_fleet_only_after_the_installation(self):
        # [FLT-18]
        [variable] = container(pods()["job"])["env"]
        source = variable["valueFrom"]["configMapKeyRef"]
        self.assertEqual(variable["name"], "CMTPD_CREATE_UNTIL")
        self.assertIn(source["key"], render(FLEET)[f"ConfigMap/{source['name']}"]["data"])
        fixed = [{"name": "CMTPD_CREATE_UNTIL", "value": "2000-01-01T00:00:00Z"}]
        self.assertEqual(container(pods({"extraEnv": fixed})["job"])["env"], fixed)

    def test_each_kind_of_pod_mounts_the_secrets_but_only_the_job_has_the_key(self):
        for kind, pod in pods().items():
            with self.subTest(kind):
                self.assertIn("/run/secrets/api-tls", [it["mountPath"] for it in container(pod)["volumeMounts"]])
                self.assertEqual("api-fleet" in json.dumps(pod), kind == "job")

    def test_the_job_and_the_hook_have_values_of_their_own(self):
        apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "a"}]}}
        limits = {"cpu": "4", "memory": "2Gi"}
        node, job, hook = pods(
            {
                "affinity": apart,
                "podAnnotations": {"mesh": "true", "owner": "ada"},
                "tolerations": [{"operator": "Exists"}],
                "resources": {"requests": {"cpu": "2"}, "limits": limits},
                "serviceAccountName": "nodes",
                "fleet": {"serviceAccountName": "wider", "envSecret": "wider"},
                "job": {"podAnnotations": {"mesh": "false"}, "tolerations": []},
                "hook": {"resources": {"limits": {"memory": "64Mi"}}},
            }
        ).values()
        kinds = (node, job, hook)
        self.assertEqual([it["spec"].get("affinity") for it in kinds], [apart, None, None])
        self.assertEqual([it["metadata"]["annotations"]["mesh"] for it in kinds], ["true", "false", "true"])
        self.assertEqual(job["metadata"]["annotations"]["owner"], "ada")
        self.assertEqual(["tolerations" in it["spec"] for it in kinds], [True, False, True])
        self.assertEqual([it["spec"].get("serviceAccountName") for it in kinds], ["nodes", "wider", None])
        secrets = [[source["secretRef"]["name"] for source in container(it).get("envFrom", [])] for it in kinds]
        self.assertEqual(secrets, [["api-s3"], ["wider"], []])
        self.assertEqual(container(node)["resources"]["requests"]["cpu"], "2")
        self.assertEqual(container(job)["resources"], {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": limits})
        self.assertEqual(container(hook)["resources"], {"limits": {"memory": "64Mi"}})

    def test_the_hook_starts_before_its_volumes_exist(self):
        sources = [{"secret": {"name": "a"}}, {"configMap": {"name": "b"}}]
        volumes = [{"name": "a", "configMap": {"name": "a"}}, {"name": "b", "projected": {"sources": sources}}]
        for kind, pod in pods({"extraVolumes": volumes}).items():
            self.assertEqual(json.dumps(pod["spec"]["volumes"]).count('"optional": true'), 5 if kind == "hook" else 0)

    def test_every_object_has_the_common_labels_and_annotations(self):
        values = {name: {"enabled": True} for name in ("serviceMonitor", "networkPolicy", "autoscaling")}
        values |= {"commonLabels": {"team": "a"}, "commonAnnotations": {"owner": "b"}, "policies": {"a.cedar": ""}}
        objects = render(FLEET, INGRESS, values)
        self.assertEqual(len(objects), 13)
        for name, it in objects.items():
            self.assertEqual((it["metadata"]["labels"]["team"], it["metadata"]["annotations"]["owner"]), ("a", "b"), name)

    def test_a_service_takes_further_fields(self):
        spec = {"loadBalancerClass": "a/b", "loadBalancerSourceRanges": ["10.0.0.0/8"], "allocateLoadBalancerNodePorts": False}
        for own, policy in [({}, "Local"), ({"externalTrafficPolicy": "Cluster"}, "Cluster")]:
            service = render(VALUES, {"service": {"https": {"port": 8443, "nodePort": 30443, "spec": spec | own}}})["Service/api"]["spec"]
            self.assertLessEqual(spec.keys(), {name for name, value in service.items() if spec.get(name) == value})
            self.assertEqual(service["externalTrafficPolicy"], policy)
            self.assertEqual(service["ports"], [{"name": "https", "port": 8443, "nodePort": 30443, "targetPort": "https"}])

    def test_the_ingress_has_the_public_names(self):
        for public, own, hosts in [
            ('"A.example.", "10.0.0.1", "::1", "b.example"', [], ["a.example", "b.example"]),
            ('"a.example", "A.example"', [], ["a.example"]),
            ('"*"', [], [None]),
            ('"*"', ["*.example.com"], ["*.example.com"]),
        ]:
            objects = render(without_tls(VALUES).replace('"api.example.com"', public), INGRESS, {"ingress": {"hosts": own}})
            self.assertEqual([rule.get("host") for rule in objects["Ingress/api"]["spec"]["rules"]], hosts)

    def test_the_ingress_has_the_host_of_the_console(self):
        config = 'https.listen = "0.0.0.0:8443"\nhttps.tls = false\n[[route]]\napi = "a"\npublic = ["a.example"]\n'
        for console, hosts in [("console.example", ["a.example", "console.example"]), ("127.0.0.1:9435", ["a.example"])]:
            objects = render(VALUES, INGRESS, {"config": f'console = "{console}"\n{config}'})
            self.assertEqual([rule["host"] for rule in objects["Ingress/api"]["spec"]["rules"]], hosts)

    def test_the_network_policy_admits_members_and_the_job(self):
        def peers(*values):
            policy = render(*values, "networkPolicy: {enabled: true, callers: [{podSelector: {matchLabels: {app: edge}}}]}")
            rules = policy["NetworkPolicy/api"]["spec"]["ingress"]
            labels = [(port, peer["podSelector"]["matchLabels"]) for it in rules for port in it["ports"] for peer in it["from"]]
            return {(port.get("protocol", "TCP"), port["port"], it.get("app.kubernetes.io/name") or it["app"]) for port, it in labels}

        callers = {("TCP", 8443, "edge"), ("UDP", 4433, "edge")}
        self.assertEqual(peers(VALUES), callers)
        self.assertEqual(peers(VALUES, CLUSTER), callers | {("UDP", 4434, "cmtpd")})
        self.assertEqual(peers(FLEET), {("TCP", 8443, "edge"), ("TCP", 9433, "cmtpd-maintain")})

    def test_a_pod_outlasts_its_stop_delay(self):
        rest = '\narchive.url = "s3://a"\nfleet.id = "a"\n[[route]]\napi = "b"\ntimeout-ms = 5000000\n[[route]]\napi = "a"\n'
        for https, service, delay in [
            ('[https]\nlisten = "0.0.0.0:8443"', "LoadBalancer", 30_000),
            ('[https]\nlisten = "0.0.0.0:8443"', "ClusterIP", 5000),
            ('[ "https" ] # comment\r\nlisten = "0.0.0.0:8443"', "NodePort", 30_000),
            ('https = { listen = "0.0.0.0:8443" }', "LoadBalancer", 30_000),
            ('https.listen = "0.0.0.0:8443"', "LoadBalancer", 30_000),
            ('[https]\nlisten = "0.0.0.0:8443"\nstop-delay-ms = 90500', "LoadBalancer", 90_500),
            ('[https]\nlisten = "0.0.0.0:8443"\nstop-delay-ms = 0', "LoadBalancer", 0),
        ]:
            with self.subTest(https=https, service=service):
                text = rest + https if https.startswith("[") else https + rest
                node = pods({"config": text, "service": {"https": {"type": service}}})["node"]
                wanted = tomllib.loads(text)
                wanted["https"]["stop-delay-ms"] = delay
                rendered = tomllib.loads(node["metadata"]["annotations"]["cmtpd.toml"])
                # As JSON, because Python takes 1.0 for 1.
                self.assertEqual(json.dumps(rendered, sort_keys=True), json.dumps(wanted, sort_keys=True))
                self.assertNotIn("lifecycle", container(node))
                self.assertGreaterEqual(node["spec"]["terminationGracePeriodSeconds"], 100 + delay / 1000)
                probe = container(node)["readinessProbe"]
                if service != "ClusterIP":
                    self.assertGreater((probe.get("failureThreshold", 3) - 1) * probe["periodSeconds"], delay / 1000)

    def test_a_mistake_names_its_cause(self):
        for values, cause in [
            ([VALUES, "maintenance: api-1"], "such as api-0"),
            ([FLEET, "maintenance: 'api-0; reboot'"], "such as api-0"),
            ([FLEET, "maintenance: 'false'"], "expected true"),
            ([VALUES, "autoscaling: {enabled: true}"], "needs mode: fleet"),
            ([VALUES, CLUSTER, INGRESS], "only its leader"),
            ([VALUES, INGRESS, "config: ''"], "needs the table [https]"),
            ([VALUES, INGRESS, "config: 'https.listen = \"0.0.0.0:8443\"'"], "has no host"),
            ([VALUES, "ingress: {enabled: true}"], "without encryption"),
            ([without_tls(VALUES), INGRESS, "service: {https: {spec: {type: LoadBalancer}}}"], "remove service.https.spec.type"),
            ([without_tls(VALUES), INGRESS, "service: {https: {spec: {externalIPs: [10.0.0.1]}}}"], "without encryption"),
            ([FLEET, "job: {podLabels: {app.kubernetes.io/name: cmtpd}}"], "the chart sets it"),
            ([FLEET, "fleet: {retireAfter: '35'}"], "retireAfter"),
            (["{image: {repository: cmtpd}, tunnel: true}"], "tunnel needs the table"),
            ([FLEET, "job: {replicas: 2}"], "replicas"),
            ([FLEET, "envSecret: api-fleet"], "every node would have it"),
            ([FLEET, "extraVolumes: [{name: a, secret: {secretName: api-fleet}}]"], "every node would have it"),
            ([FLEET, "extraVolumes: [{name: a, projected: {sources: [{secret: {name: api-fleet}}]}}]"], "every node would have it"),
        ]:
            with self.subTest(values[-1]):
                self.assertIn(cause, run("helm", "template", "api", CHART, *value_options(*values), check=False).stderr)
