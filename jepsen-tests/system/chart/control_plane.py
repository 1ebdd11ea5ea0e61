"""A real control plane of Kubernetes on the loopback address. Its API server stores its data in kv-server."""

from __future__ import annotations

import json
import secrets
import ssl
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

from rig import Cluster, Rig, eventually, tools

Object = dict[str, Any]

NAMESPACE = "store"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
ZONES = ["a", "b", "c"]
CONTROLLERS = (
    "statefulset,job,garbagecollector,serviceaccount,endpointslice,disruption,persistentvolume-binder,pvc-protection"
)


class ControlPlane:
    """API server, controllers and scheduler, with their files in `folder`. Their fixed ports need namespaces."""

    def __init__(self, rig: Rig, folder: Path) -> None:
        self.rig = rig
        self.folder = folder
        self.token = secrets.token_hex(16)
        self.kubeconfig = folder / "kubeconfig"
        self.certificate = folder / "certificates/apiserver.crt"
        self._start_api_server()
        self._write_kubeconfig()
        self._add_machines()
        common = f"--kubeconfig={self.kubeconfig} --leader-elect=false --secure-port=0"
        self._start("kube-controller-manager", f"{common} --controllers={CONTROLLERS}")
        # The scheduler of 1.34 can miss that a claim is bound (kubernetes/kubernetes#93552). It looks at such pods again
        # every 30 s, but by default only after they have waited for five minutes.
        self._start("kube-scheduler", f"{common} --pod-max-in-unschedulable-pods-duration=1s")
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ["enforce", "warn"]}
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        eventually("the controllers", lambda: self.get(f"{CORE}/serviceaccounts/default"))

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        """Sends a request to the API server. Returns an empty object if the one at `path` is gone or replaced."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        connection = HTTPSConnection("127.0.0.1", 6443, timeout=60, context=self.trust)
        try:
            headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        if method != "POST" and (response.status in (404, 409) or "metadata.uid" in text and response.status == 422):
            return {}
        if response.status >= 300:
            raise OSError(f"{method} {path}: {response.status} {text}")
        answer: Object = json.loads(text) if text.startswith("{") else {"text": text}
        return answer

    def get(self, path: str) -> Object:
        return self.call("GET", path)

    def endpoints(self, service: str | None = None) -> list[tuple[str, Object]]:
        """Returns the endpoints that get traffic, each with the name of its service."""
        found = []
        for part in self.get(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices")["items"]:
            name = part["metadata"]["labels"]["kubernetes.io/service-name"]
            if service in (None, name):
                found += [(name, endpoint) for endpoint in part["endpoints"] or [] if endpoint["conditions"]["ready"]]
        return found

    def run(self, tool: str, *arguments: str, stdin: str = "", succeeds: bool = True) -> str:
        """Runs helm or kubectl. Returns its output, or its complaint if it must fail."""
        program = tools.helm() if tool == "helm" else tools.kubectl()
        command = [program, f"--kubeconfig={self.kubeconfig}", f"--namespace={NAMESPACE}", *arguments]
        done = self.rig.run(*command, stdin=stdin, env={"HOME": self.folder}, code=None)
        assert (done.code == 0) == succeeds, done
        assert "PodSecurity" not in done.stderr, done.stderr
        return done.stdout if succeeds else done.stderr

    def _start(self, program: str, arguments: str) -> None:
        self.rig.start(program, tools.kube_apiserver().with_name(program), *arguments.split(), cwd=self.folder)

    def _start_api_server(self) -> None:
        store = Cluster(self.rig, 1, name="store").up()
        (self.folder / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        generate = "openssl ecparam -name prime256v1 -genkey -noout -out accounts.key"
        self.rig.run(*generate.split(), cwd=self.folder)
        self._start(
            "kube-apiserver",
            f"--etcd-servers={store.url(1)} --bind-address=127.0.0.1 --advertise-address=198.18.0.1 "
            "--cert-dir=certificates --token-auth-file=tokens --service-cluster-ip-range=198.19.0.0/24 "
            "--service-account-issuer=https://localhost --service-account-key-file=accounts.key "
            "--service-account-signing-key-file=accounts.key "
            # No controller runs that would remove the taint of a new node.
            "--disable-admission-plugins=TaintNodesByCondition",
        )

        def is_ready() -> bool:
            self.trust = ssl.create_default_context(cafile=self.certificate)
            return bool(self.get("/readyz"))

        eventually("the API server", is_ready)

    def _write_kubeconfig(self) -> None:
        cluster = {"server": "https://127.0.0.1:6443", "certificate-authority": str(self.certificate)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps(config))

    def _add_machines(self) -> None:
        """Adds two nodes in each zone, and enough volumes."""
        room = {"cpu": "8", "memory": "32Gi", "pods": "100"}
        status = {"capacity": room, "allocatable": room, "conditions": [{"type": "Ready", "status": "True"}]}
        for zone in ZONES:
            for name in [f"{zone}-1", f"{zone}-2"]:
                labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
                self.call("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})
        for number in range(16):
            path = self.folder / "volumes" / str(number)
            (path / "lost+found").mkdir(parents=True)
            spec = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": str(path)}}
            self.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": f"volume-{number}"}, "spec": spec})
