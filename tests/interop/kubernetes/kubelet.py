"""Runs the API server's pods in Linux namespaces, in place of the scheduler, the kubelet and cluster DNS.

A pod gets its rendered command, environment, volumes, user and readiness probe, a read-only root and a new
address. Its image is this system's /usr with the programs under test. Resource limits are not applied.
"""

import base64
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import traceback
import urllib.error
import urllib.request
from datetime import UTC, datetime
from pathlib import Path

from control_plane import GATEWAY, run

NODE = "machine"
# The image has them too.
ROOTS = "/etc/ssl/certs/ca-certificates.crt"


def create_network():
    run("mount", "-t", "tmpfs", "none", "/run")
    for line in ("link set lo up", "link add name pods type bridge", f"address add {GATEWAY}/16 dev pods", "link set pods up"):
        run("ip", *line.split())


class Kubelet(threading.Thread):
    def __init__(self, api, folder: Path, names: dict):
        """`names` are further host names, with their addresses."""
        super().__init__(daemon=True)
        self.api, self.folder, self.names = api, folder, names
        self.pods, self.numbers = {}, itertools.count(2)
        self.closed = threading.Event()
        self.hosts = folder / "hosts"
        self.hosts.touch()
        api.request("POST", "/api/v1/nodes", {"metadata": {"name": NODE}})

    def run(self):
        while not self.closed.wait(0.3):
            try:
                self.reconcile()
            except urllib.error.HTTPError as error:
                # The object has changed or gone, so the next round sees it anew.
                if error.code not in (404, 409):
                    traceback.print_exc()

    def close(self):
        self.closed.set()
        self.join()

    def reconcile(self):
        manifests = self.api.request("GET", "/api/v1/pods")["items"]
        # The API server deletes a pod that has ended without waiting for the kubelet.
        for uid in self.pods.keys() - {manifest["metadata"]["uid"] for manifest in manifests}:
            del self.pods[uid]
        for manifest in manifests:
            metadata = manifest["metadata"]
            path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
            pod = self.pods.get(metadata["uid"])
            if "deletionTimestamp" in metadata:
                if pod is None or pod.stop():
                    self.pods.pop(metadata["uid"], None)
                    self.api.request("DELETE", path, {"gracePeriodSeconds": 0})
            elif "nodeName" not in manifest["spec"]:
                self.api.request("POST", f"{path}/binding", {"metadata": {"name": metadata["name"]}, "target": {"name": NODE}})
            elif pod is None:
                self.pods[metadata["uid"]] = Pod(self, manifest, next(self.numbers))
            elif status := pod.poll():
                self.api.request("PATCH", f"{path}/status", {"status": status})
                pod.reported = pod.is_ready
        self.write_hosts()

    def write_hosts(self):
        """Lists the addresses that cluster DNS would publish for the pods of headless Services."""
        names = dict(self.names)
        for group in self.api.request("GET", "/apis/discovery.k8s.io/v1/endpointslices")["items"]:
            metadata = group["metadata"]
            domain = f"{metadata['labels']['kubernetes.io/service-name']}.{metadata['namespace']}.svc"
            for endpoint in group["endpoints"] or []:
                if "hostname" in endpoint and endpoint["conditions"]["ready"]:
                    names[f"{endpoint['hostname']}.{domain}"] = endpoint["addresses"][0]
        text = "".join(f"{address} {name}\n" for name, address in names.items())
        if text != self.hosts.read_text():
            self.hosts.write_text(text)

    def pod(self, namespace, name):
        return next((it for it in list(self.pods.values()) if it.key == (namespace, name)), None)


class Pod:
    def __init__(self, kubelet, manifest, number):
        self.api, self.spec, metadata = kubelet.api, manifest["spec"], manifest["metadata"]
        self.annotations = metadata["annotations"]
        self.key = (metadata["namespace"], metadata["name"])
        [self.container] = self.spec["containers"]
        self.user = self.spec["securityContext"]
        self.address, self.network = f"10.88.{number // 256}.{number % 256}", f"pod{number}"
        self.folder = kubelet.folder / f"{'.'.join(self.key)}.{number}"
        self.folder.mkdir()
        self.log = self.folder / "log"
        self.is_ready, self.reported, self.is_stopping, self.files = False, None, False, {}
        self.environment = {"PATH": "/opt:/usr/bin"}
        for source in self.container.get("envFrom", []):
            variables = self.get("secrets", source["secretRef"]["name"])["data"]
            self.environment |= {name: base64.b64decode(text).decode() for name, text in variables.items()}
        for variable in self.container.get("env", []):
            if source := variable.get("valueFrom", {}).get("configMapKeyRef"):
                value = self.get("configmaps", source["name"])["data"][source["key"]]
            else:
                value = variable.get("value") or metadata[variable["valueFrom"]["fieldRef"]["fieldPath"].removeprefix("metadata.")]
            self.environment[variable["name"]] = self.expand(value)
        self.connect()
        volumes = {volume["name"]: self.create_volume(kubelet.folder, volume) for volume in self.spec["volumes"]}
        self.start(kubelet.hosts, volumes)

    def expand(self, text):
        return re.sub(r"\$\((\w+)\)", lambda it: self.environment.get(it[1], it[0]), text)

    def connect(self):
        name = self.network
        for line in (
            f"netns add {name}",
            f"link add name {name} master pods up type veth peer name eth0 netns {name}",
            f"-n {name} address add {self.address}/16 dev eth0",
            f"-n {name} link set eth0 up",
            f"-n {name} link set lo up",
        ):
            run("ip", *line.split())

    def get(self, kind, name):
        return self.api.request("GET", f"/api/v1/namespaces/{self.key[0]}/{kind}/{name}")

    def data(self, kind, name, source):
        try:
            return self.get(kind, name)["data"]
        except urllib.error.HTTPError as error:
            if error.code == 404 and source.get("optional"):
                return {}
            raise

    def create_volume(self, claims, volume):
        folder = self.folder / volume["name"]
        if claim := volume.get("persistentVolumeClaim"):
            folder = claims / self.get("persistentvolumeclaims", claim["claimName"])["metadata"]["uid"]
            (folder / "lost+found").mkdir(parents=True, exist_ok=True)
        folder.mkdir(exist_ok=True)
        os.chown(folder, 0, self.user["fsGroup"])
        folder.chmod(0o2775 if claim else 0o2777)
        self.project(volume)
        return folder

    def project(self, volume):
        """Writes a ConfigMap, a Secret or an annotation as the kubelet does: behind a link that it replaces."""
        if source := volume.get("configMap"):
            files = {name: text.encode() for name, text in self.data("configmaps", source["name"], source).items()}
        elif source := volume.get("secret"):
            files = {name: base64.b64decode(text) for name, text in self.data("secrets", source["secretName"], source).items()}
        elif source := volume.get("downwardAPI"):
            files = {it["path"]: self.annotations[it["fieldRef"]["fieldPath"].split("'")[1]].encode() for it in source["items"]}
        else:
            return
        if "secret" in volume and "items" in source:
            files = {item["path"]: files[item["key"]] for item in source["items"]}
        folder, before = self.folder / volume["name"], self.files.get(volume["name"], {})
        if files == before:
            return
        version = Path(tempfile.mkdtemp(prefix="..", dir=folder))
        version.chmod(0o2755)
        for name, content in files.items():
            (version / name).write_bytes(content)
            (version / name).chmod(source["defaultMode"])
        (folder / "..data_tmp").symlink_to(version.name)
        (folder / "..data_tmp").replace(folder / "..data")
        for name in files.keys() - before.keys():
            (folder / name).symlink_to(f"..data/{name}")
        for name in before.keys() - files.keys():
            (folder / name).unlink()
        self.files[volume["name"]] = files

    def start(self, hosts, volumes):
        binds = [("--ro-bind", "/usr", "/usr"), ("--ro-bind", ROOTS, ROOTS), ("--ro-bind", hosts, "/etc/hosts")]
        binds += [("--ro-bind", shutil.which(name), f"/opt/{name}") for name in ("cmtp", "cmtpd")]
        for mount in self.container["volumeMounts"]:
            source = volumes[mount["name"]] / mount.get("subPath", "")
            binds.append(("--ro-bind" if mount.get("readOnly") else "--bind", source, mount["mountPath"]))
        # Directories that bubblewrap creates by itself are private.
        parents = sorted({parent for _, _, path in binds for parent in Path(path).parents[:-1]})
        options = [word for parent in parents for word in ("--dir", parent)]
        options += [word for bind in binds for word in bind]
        options += [word for name in ("bin", "lib", "lib64") for word in ("--symlink", f"usr/{name}", f"/{name}")]
        options += ["--proc", "/proc", "--dev", "/dev", "--remount-ro", "/", "--chdir", "/", "--unshare-pid", "--as-pid-1"]
        options += ["--unshare-uts", "--hostname", self.key[1]]
        command = [self.expand(word) for word in self.container["command"] + self.container["args"]]
        reader, writer = os.pipe()
        sandbox = ["ip", "netns", "exec", self.network, "bwrap", "--info-fd", str(writer), *options]
        with open(self.log, "a") as log, open(reader) as info:
            self.process = subprocess.Popen([*sandbox, *self.as_user(command)], stdout=log, stderr=log, pass_fds=[writer])
            os.close(writer)
            self.pid = json.load(info)["child-pid"]
        self.entrance = ["nsenter", f"--target={self.pid}", "--mount", "--net", "--pid", "--root", *self.as_user([])]
        # For shims/kubectl.
        (self.folder / "entrance.json").write_text(json.dumps(self.entrance))

    def as_user(self, command):
        ids = [f"--reuid={self.user['runAsUser']}", f"--regid={self.user['runAsGroup']}", f"--groups={self.user['fsGroup']}"]
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        return ["/usr/bin/setpriv", *ids, "--no-new-privs", "/usr/bin/env", "-i", *variables, *command]

    def exec(self, *command, **options):
        """Does what `kubectl exec` would."""
        return run(*self.entrance, *command, **options)

    def port(self, name):
        return next(port["containerPort"] for port in self.container["ports"] if port["name"] == name)

    def poll(self):
        """Updates the volumes, and returns the pod's status if it has changed."""
        if self.spec["restartPolicy"] == "Never":
            code = self.process.poll()
            return None if code is None or self.reported is not None else {"phase": "Failed" if code else "Succeeded"}
        for volume in self.spec["volumes"]:
            self.project(volume)
        probe = self.container["readinessProbe"]
        url = f"http://{self.address}:{self.port(probe['httpGet']['port'])}{probe['httpGet']['path']}"
        try:
            with urllib.request.urlopen(url, timeout=probe["timeoutSeconds"]):
                self.is_ready = True
        except OSError:
            self.is_ready = False
        if self.is_ready == self.reported:
            return None
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        ready = {"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": now}
        return {"phase": "Running", "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": [ready]}

    def stop(self):
        """Sends SIGTERM once, and returns whether the pod has ended."""
        if self.process.poll() is not None:
            run("ip", "link", "delete", self.network)
            return True
        if not self.is_stopping:
            self.is_stopping = True
            os.kill(self.pid, signal.SIGTERM)
        return False
