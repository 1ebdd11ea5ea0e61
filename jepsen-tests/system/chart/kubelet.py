"""A stand-in for the kubelets of all nodes and for DNS. It runs pods with one container as processes."""

from __future__ import annotations

import base64
import re
import subprocess
import threading
import time
from collections import Counter
from datetime import datetime, timezone
from http.client import HTTPConnection
from pathlib import Path

from .control_plane import CORE, NAMESPACE, ControlPlane, Object
from .sandbox import Network, Sandbox, share_with_group, write_atomically

# The only image that can be pulled, and its entry point in the Dockerfile.
IMAGE = "kv"
ENTRYPOINT = ["/kv-server"]
TICK = 0.2


class Kubelet:
    def __init__(self, api: ControlPlane, network: Network, programs: Path) -> None:
        self.api = api
        self.network = network
        self.programs = programs
        # The latest pod of each name.
        self.pods: dict[str, Pod] = {}
        # Containers that ended although their pod was not deleted, or that did not stop cleanly.
        self.crashes: list[str] = []
        threading.Thread(target=self._follow, daemon=True).start()

    def _follow(self) -> None:
        while True:
            for manifest in self.api.get(f"{CORE}/pods")["items"]:
                metadata = manifest["metadata"]
                pod = self.pods.get(metadata["name"])
                if pod is None or pod.uid != metadata["uid"]:
                    if "nodeName" not in manifest["spec"]:
                        continue
                    pod = self.pods[metadata["name"]] = Pod(self, manifest)
                    threading.Thread(target=pod.live, daemon=True).start()
                if "deletionTimestamp" in metadata:
                    pod.deleted.set()
            names = {
                f"{endpoint['hostname']}.{service}.{NAMESPACE}.svc.cluster.local": endpoint["addresses"][0]
                for service, endpoint in self.api.endpoints()
                if "hostname" in endpoint
            }
            self.network.publish(names)
            time.sleep(TICK)


class Pod:
    def __init__(self, kubelet: Kubelet, manifest: Object) -> None:
        self.kubelet = kubelet
        self.api = kubelet.api
        self.name: str = manifest["metadata"]["name"]
        self.uid: str = manifest["metadata"]["uid"]
        self.spec: Object = manifest["spec"]
        (self.container,) = self.spec["containers"]
        self.security: Object = self.spec["securityContext"]
        self.folder = self.api.folder / "pods" / self.uid
        self.log = self.api.rig.folder / f"{self.name}.log"
        self.deleted = threading.Event()
        self.process: subprocess.Popen[bytes] | None = None

    def live(self) -> None:
        """Runs the pod until it is deleted."""
        if self.container["image"].split(":")[0] == IMAGE:
            self.sandbox = Sandbox(self.kubelet.network, self.name, self.folder / "root", self.kubelet.programs)
            self._mount_volumes()
            code = self._run_container()
            while self.spec["restartPolicy"] == "Always" and not self.deleted.is_set():
                self.kubelet.crashes.append(f"{self.name} ended with {code}")
                self._report("Running")
                if not self.deleted.wait(2):
                    code = self._run_container()
            self._report("Succeeded" if code == 0 else "Failed")
            self.sandbox.close()
        self.deleted.wait()
        self.api.call(
            "DELETE", f"{CORE}/pods/{self.name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        )

    def execute(self, *command: str) -> bytes:
        """Does what `kubectl exec` does, and returns the output."""
        done = subprocess.run(
            self._wrap(list(command)), env=self.environment, capture_output=True, timeout=60, check=False
        )
        if done.returncode != 0:
            raise OSError(f"{command} in {self.name} ended with {done.returncode}: {done.stderr.decode()}")
        return done.stdout

    def filter(self, stdin: bytes, *command: str) -> bytes:
        """Does what `kubectl exec --stdin` does."""
        return subprocess.check_output(self._wrap(list(command)), input=stdin, env=self.environment, timeout=60)

    def attach(self, stdin: bytes) -> None:
        """Does what `kubectl attach --stdin` does."""
        assert self.process and self.process.stdin and self.container["stdinOnce"]
        self.process.stdin.write(stdin)
        self.process.stdin.close()

    def _wrap(self, command: list[str]) -> list[str]:
        return self.sandbox.wrap(command, self.security["runAsUser"], self.security["fsGroup"])

    def _run_container(self) -> int:
        self.environment = self._read_environment()
        command = self.container.get("command", ENTRYPOINT) + self.container.get("args", [])
        stdin = subprocess.PIPE if self.container.get("stdin") else subprocess.DEVNULL
        with self.log.open("a") as log:
            print(f"--- starts at {self.sandbox.address}", file=log, flush=True)
            process = subprocess.Popen(self._wrap(command), env=self.environment, stdin=stdin, stdout=log, stderr=log)
        self.process = process
        self._report("Running")
        self._supervise(process)
        if process.poll() is None:
            process.terminate()
            if process.wait(self.spec["terminationGracePeriodSeconds"]) not in (0, -15):
                self.kubelet.crashes.append(f"{self.name} stopped with {process.returncode}")
        return process.returncode

    def _supervise(self, process: subprocess.Popen[bytes]) -> None:
        """Runs the probes and renews the secrets, until the container has ended or must end."""
        probes = {kind: self.container[kind] for kind in ["livenessProbe", "readinessProbe"] if kind in self.container}
        failures: Counter[str] = Counter()
        due = dict.fromkeys([*probes, "secrets"], 0.0)
        is_ready = False
        while process.poll() is None and not self.deleted.wait(TICK):
            if time.monotonic() >= due["secrets"]:
                self._write_secrets()
                due["secrets"] = time.monotonic() + 2
            for kind, probe in probes.items():
                if time.monotonic() < due[kind]:
                    continue
                failures[kind] = 0 if self._probe(probe) else failures[kind] + 1
                has_failed = failures[kind] >= probe["failureThreshold"]
                due[kind] = time.monotonic() + probe["periodSeconds"]
                if kind == "livenessProbe":
                    if has_failed:
                        return
                elif is_ready and has_failed or not is_ready and failures[kind] == 0:
                    is_ready = not is_ready
                    self._report("Running", is_ready)
                elif not is_ready:
                    # The earlier a pod counts as ready, the harder the test for a rolling update.
                    due[kind] = 0

    def _probe(self, probe: Object) -> bool:
        if not self.sandbox.is_connected:
            # Saves the wait for the timeout.
            return False
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        request = probe["httpGet"]
        connection = HTTPConnection(self.sandbox.address, ports[request["port"]], timeout=probe["timeoutSeconds"])
        try:
            connection.request("GET", request["path"])
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    def _report(self, phase: str, is_ready: bool = False) -> None:
        now = datetime.now(timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
        status = {
            "phase": phase,
            "podIP": self.sandbox.address,
            "podIPs": [{"ip": self.sandbox.address}],
            "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}],
        }
        self.api.call("PATCH", f"{CORE}/pods/{self.name}/status", {"metadata": {"uid": self.uid}, "status": status})

    def _read_environment(self) -> dict[str, str]:
        environment: dict[str, str] = {}
        for variable in self.container.get("env", []):
            source = variable.get("valueFrom")
            if source is None:
                value = re.sub(r"\$\((\w+)\)", lambda name: environment.get(name[1], name[0]), variable["value"])
            elif "fieldRef" in source:
                assert source["fieldRef"]["fieldPath"] == "metadata.name"
                value = self.name
            else:
                entry = source["configMapKeyRef"]
                value = self.api.get(f"{CORE}/configmaps/{entry['name']}")["data"][entry["key"]]
            environment[variable["name"]] = value
        return environment

    def _mount_volumes(self) -> None:
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        for mount in self.container["volumeMounts"]:
            claim = volumes[mount["name"]].get("persistentVolumeClaim")
            if claim:
                volume = self.api.get(f"{CORE}/persistentvolumeclaims/{claim['claimName']}")["spec"]["volumeName"]
                source = Path(self.api.get(f"/api/v1/persistentvolumes/{volume}")["spec"]["hostPath"]["path"])
                # Some storage drivers apply fsGroup at every start, whatever fsGroupChangePolicy says.
                share_with_group(source, self.security["fsGroup"])
            else:
                source = self.folder / mount["name"]
                source.mkdir()
            self.sandbox.mount(source, mount["mountPath"], is_writable=not mount.get("readOnly"))
        self._write_secrets()

    def _write_secrets(self) -> None:
        for volume in self.spec["volumes"]:
            if "secret" not in volume:
                continue
            source = volume["secret"]
            entries = self.api.get(f"{CORE}/secrets/{source['secretName']}").get("data", {})
            paths = {item["key"]: item["path"] for item in source.get("items", [])}
            for entry, encoded in entries.items():
                if paths and entry not in paths:
                    continue
                file = self.folder / volume["name"] / paths.get(entry, entry)
                content = base64.b64decode(encoded)
                if not file.exists() or file.read_bytes() != content:
                    write_atomically(file, content, source["defaultMode"], self.security["fsGroup"])
