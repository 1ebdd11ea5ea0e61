"""The life of a release under a steady writer."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import re
import signal
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from rig import TOP, Failure, Rig, eventually, tools

from .client import SERVICE, Client, Writer, exchange
from .control_plane import CORE, NAMESPACE, ZONES, ControlPlane, Object
from .kubelet import IMAGE, Kubelet
from .sandbox import Network

CHART = str(TOP / "kv-server/chart")
STATEFUL_SET = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/kv"
# The hosts file has no cache that an update would have to wait for.
VALUES = f"--set=image.repository={IMAGE},minReadySeconds=0"
BACKUPS = "--set=backup.claim=backups,backup.keySecret=backups"
TOOLS = [tools.helm, tools.kubectl, tools.kube_apiserver, *(partial(tools.system, it) for it in ("curl", "openssl"))]


class Life:
    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        # The pods mount folders of this machine, which the rig must not try to remove. /run ends with the namespaces.
        folder = Path("/run/chart")
        folder.mkdir()

        network = Network(folder)
        self.api = ControlPlane(rig, folder)
        self.kubelet = Kubelet(self.api, network, rig.programs)
        self.pods = self.kubelet.pods
        # The members as of the last `settle`. A single request may fail, or reach a pod that lags.
        self.members: dict[str, Object] = {}

    def upgrade(self, *values: str, succeeds: bool = True) -> str:
        settings = [f"--set={value}" for value in values]
        return self.api.run("helm", "upgrade", "kv", CHART, "--reuse-values", *settings, succeeds=succeeds)

    def uninstall(self) -> None:
        self.api.run("helm", "uninstall", "kv")
        eventually("the end of the pods", lambda: not self.api.get(f"{CORE}/pods")["items"])

    def secret(self, name: str) -> Object:
        entries: Object = self.api.get(f"{CORE}/secrets/{name}")["data"]
        return entries

    def uids(self, count: int) -> list[str]:
        return [self.pods[f"kv-{number}"].uid for number in range(count)]

    def settle(self, size: int) -> None:
        """Waits for `size` ready pods that are the voters, and for further writes. Checks all writes so far."""

        def is_rolled_out() -> bool:
            manifest = self.api.get(STATEFUL_SET)
            status = manifest["status"]
            counts = [status.get(count) for count in ["replicas", "readyReplicas", "updatedReplicas"]]
            return status.get("observedGeneration") == manifest["metadata"]["generation"] and counts == [size] * 3

        def all_vote() -> bool:
            self.members = self.client.members()
            is_learning = any(member.get("isLearner") for member in self.members.values())
            return set(self.members) == {f"kv-{number}" for number in range(size)} and not is_learning

        eventually(f"{size} ready pods", is_rolled_out)
        eventually(f"{size} endpoints", lambda: len(self.api.endpoints("kv")) == size)
        eventually(f"{size} voters", all_vote)
        self.check_writes()

    def check_writes(self) -> None:
        before = len(self.writer.acknowledged)
        eventually("further writes", lambda: len(self.writer.acknowledged) > before + 5)
        acknowledged = list(self.writer.acknowledged)
        eventually("a read of all keys", lambda: self.writer.check(acknowledged))
        assert not self.kubelet.crashes, self.kubelet.crashes

    def lose_all_volumes(self, saved: list[str]) -> None:
        """Removes the release with its data. Only the writes in `saved` are expected from then on."""
        self.uninstall()
        self.api.run("kubectl", "delete", "pvc", "--selector=app.kubernetes.io/instance=kv")
        self.writer.acknowledged = saved

    def create_restore_pod(self, *values: str) -> None:
        only = ["--set=restore.enabled=true", "--show-only=templates/restore.yaml"]
        manifests = self.api.run("helm", "template", "kv", CHART, VALUES, *only, *values)
        self.api.run("kubectl", "create", "-f-", stdin=manifests)

    def wait_for_restore_pod(self) -> None:
        self.api.run("kubectl", "wait", "pod/kv-restore", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=60s")
        self.api.run("kubectl", "delete", "pod/kv-restore")

    def prepare_backups(self) -> None:
        """Makes the secret and the claim that BACKUPS names. All pods run on one machine, and can share any volume."""
        key = self.rig.run(self.rig.kv_server, "keygen", "--out", "-").stdout
        self.api.call("POST", f"{CORE}/secrets", {"metadata": {"name": "backups"}, "stringData": {"key": key}})
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        self.api.call("POST", f"{CORE}/persistentvolumeclaims", {"metadata": {"name": "backups"}, "spec": spec})

    def install_with_a_wrong_image_and_repair_it(self) -> None:
        self.api.run("helm", "install", "kv", CHART, VALUES, "--set=image.repository=missing")
        self.key = self.secret("kv-key")
        eventually("three pods", lambda: len(self.pods) == 3)
        self.upgrade(f"image.repository={IMAGE}")
        generation = self.api.get(STATEFUL_SET)["metadata"]["generation"]
        eventually("the new pods", lambda: self.api.get(STATEFUL_SET)["status"].get("observedGeneration") == generation)
        # Kubernetes does not replace pods that were never ready.
        self.api.run("kubectl", "delete", "pods", "--selector=app.kubernetes.io/component=member", "--wait=false")
        self.client = Client(self.api, "kv-client")
        self.writer = Writer(self.client)
        self.settle(3)

    def use_it_as_the_notes_say(self) -> None:
        notes = self.api.run("helm", "get", "notes", "kv")
        assert f"https://{SERVICE}:2379" in notes
        commands = re.findall(rf"^  kubectl -n {NAMESPACE} (.*)", notes, re.MULTILINE)
        assert len(commands) == 3, notes
        for words in map(str.split, commands):
            if words[0] == "exec":
                self.pods[words[1]].execute(*words[3:], "--timeout=30s")
            else:
                self.api.run("kubectl", *words)

        # A call of gRPC: the prefix of a message, and a RangeRequest for the key of the notes.
        request = b"\0\0\0\0\x0a" + b"\x0a\x08greeting"
        curl = (
            f"curl -sS --noproxy * --http2 --resolve {SERVICE}:2379:{self.client.pick()} --cacert ca.crt "
            "--cert tls.crt --key tls.key -H content-type:application/grpc --data-binary @- "
            f"https://{SERVICE}:2379/etcdserverpb.KV/Range"
        )
        self.rig.run(*curl.split(), stdin=request, cwd=self.client.files, says="hello")

        try:
            Client(self.api, "kv-client", shows_certificate=False).request("GET", "/kv/greeting")
        except OSError as refusal:
            assert "403" in str(refusal), refusal
        else:
            raise AssertionError("a client without a certificate was let in")
        metrics = f"curl -sSf --noproxy * http://{self.client.pick()}:2381/metrics"
        eventually("a leader", lambda: self.rig.run(*metrics.split(), says="etcd_server_has_leader 1"))

        budget = f"/apis/policy/v1/namespaces/{NAMESPACE}/poddisruptionbudgets/kv"
        eventually("a budget of one pod", lambda: self.api.get(budget)["status"]["disruptionsAllowed"] == 1)

    def grow_to_five(self) -> None:
        before = self.uids(3)
        self.upgrade("replicas=5")
        self.settle(5)
        assert self.uids(3) == before, "scaling restarted a pod"
        # The certificate is older than this pod, and covers the name that it advertises.
        (url,) = self.members["kv-4"]["clientURLs"]
        name = url.removeprefix("https://").removesuffix(":2379")
        assert exchange(self.client.connect(self.pods["kv-4"].sandbox.address, name), "GET", "/kv/greeting") == b"hello"

    def shrink_to_three_without_the_leader(self) -> None:
        eventually("kv-4 as the leader", lambda: self.pods["kv-0"].execute("/kv-client", "leader", "move", "kv-4"))
        self.upgrade("replicas=3")
        self.settle(3)

    def roll_back_to_five_over_the_old_volumes(self) -> None:
        self.api.run("helm", "rollback", "kv")
        self.settle(5)

    def roll_back_to_three(self) -> None:
        self.api.run("helm", "rollback", "kv")
        self.settle(3)

    def update_pod_by_pod(self) -> None:
        before = self.uids(3)
        members = self.members
        self.upgrade("settings.history_size=128MiB")
        self.settle(3)
        assert not set(before) & set(self.uids(3))
        assert self.members == members
        assert self.secret("kv-key") == self.key

    def lose_a_volume(self) -> None:
        members = self.members
        claim = f"{CORE}/persistentvolumeclaims/data-kv-0"
        before = self.api.get(claim)["spec"]["volumeName"]
        self.api.run("kubectl", "delete", "pvc/data-kv-0", "pod/kv-0", "--wait=false")
        eventually("a new volume", lambda: self.api.get(claim).get("spec", {}).get("volumeName", before) != before)
        self.settle(3)
        assert self.members == members
        assert self.pods["kv-0"].execute("/kv-client", "get", "greeting", "--consistency", "stale") == b"hello\n"

    def keep_a_silent_pod(self) -> None:
        members = self.members
        self.pods["kv-2"].sandbox.connect(False)
        eventually("a service without the silent pod", lambda: len(self.api.endpoints("kv")) == 2)
        # An upgrade must work meanwhile. This one issues a certificate, which the pods take without a restart.
        self.upgrade("tls.extraNames={kv.example}")
        self.check_writes()
        eventually("the same members", lambda: self.client.members() == members)
        self.pods["kv-2"].sandbox.connect(True)
        self.settle(3)
        assert self.members == members
        eventually("the new certificate", lambda: self.client.connect(self.client.pick(), "kv.example"))

    def refuse_what_kubernetes_would_refuse_too_late(self) -> None:
        assert "storage.size must stay" in self.upgrade("replicas=1", "storage.size=20Gi", succeeds=False)
        self.settle(3)

    def change_the_key(self) -> None:
        pod = self.pods["kv-0"]

        def rewrite(option: str) -> None:
            keys = pod.filter(base64.b64decode(self.key["key"]), "/kv-server", "keygen", option, "-")
            self.api.run(
                "kubectl", "patch", "secret", "kv-key", "-p", json.dumps({"stringData": {"key": keys.decode()}})
            )
            self.key = self.secret("kv-key")
            files = [self.pods[f"kv-{number}"].folder / "key/key" for number in range(3)]
            eventually("the new file in all pods", lambda: all(file.read_bytes() == keys for file in files))

        rewrite("--add")
        pod.execute("/kv-client", "key", "wait")
        rewrite("--drop-old")
        self.settle(3)

    def roll_back_without_the_old_key(self) -> None:
        self.api.run("helm", "rollback", "kv")
        assert self.secret("kv-key") == self.key
        self.settle(3)

    def shrink_to_one(self) -> None:
        self.upgrade("replicas=1")
        self.settle(1)

    def reinstall_with_three_over_the_kept_volumes(self) -> None:
        self.uninstall()
        self.api.run("helm", "install", "kv", CHART, VALUES)
        assert self.secret("kv-key") == self.key
        self.settle(3)
        zones = sorted(self.pods[f"kv-{number}"].spec["nodeName"][0] for number in range(3))
        assert zones == ZONES, f"the members run in the zones {zones}"

    def restore_a_backup_with_own_secrets(self) -> None:
        saved = list(self.writer.acknowledged)
        backup = self.pods["kv-0"].execute("/kv-client", "snapshot", "save", "-")
        self.lose_all_volumes(saved)
        self.create_restore_pod()
        eventually("the pod that restores", lambda: "kv-restore" in self.pods and self.pods["kv-restore"].process)
        self.pods["kv-restore"].attach(backup)
        self.wait_for_restore_pod()
        own = "--set=key.existingSecret=kv-key,tls.mode=existing,tls.existingSecret=kv-tls"
        self.prepare_backups()
        self.api.run("helm", "install", "kv", CHART, VALUES, own, BACKUPS)
        self.settle(3)

    def restore_from_the_continuous_backups(self) -> None:
        def status() -> Object:
            found: Object = json.loads(self.pods["kv-0"].execute("/kv-client", "status", "--output=json"))
            return found

        saved = list(self.writer.acknowledged)
        revision = int(self.client.etcd("kv/range", {"key": "AA=="})["header"]["revision"])
        eventually("a backup of the writes", lambda: (status().get("backup", {}).get("rev") or 0) >= revision)
        self.lose_all_volumes(saved)
        self.create_restore_pod(BACKUPS, "--set=restore.until=latest")
        self.wait_for_restore_pod()
        self.api.run("helm", "install", "kv", CHART, VALUES, BACKUPS, "--set=replicas=2")
        self.settle(2)


STEPS = [
    Life.install_with_a_wrong_image_and_repair_it,
    Life.use_it_as_the_notes_say,
    Life.grow_to_five,
    Life.shrink_to_three_without_the_leader,
    Life.roll_back_to_five_over_the_old_volumes,
    Life.roll_back_to_three,
    Life.update_pod_by_pod,
    Life.lose_a_volume,
    Life.keep_a_silent_pod,
    Life.refuse_what_kubernetes_would_refuse_too_late,
    Life.change_the_key,
    Life.roll_back_without_the_old_key,
    Life.shrink_to_one,
    Life.reinstall_with_three_over_the_kept_volumes,
    Life.restore_a_backup_with_own_secrets,
    Life.restore_from_the_continuous_backups,
]


def print_unready_pods(api: ControlPlane) -> None:
    """Shows whether a pod waits for Kubernetes or for its program."""
    with contextlib.suppress(OSError):
        for pod in api.get(f"{CORE}/pods")["items"]:
            conditions = pod["status"].get("conditions", [])
            if not any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions):
                print(f"{pod['metadata']['name']} is not ready: {pod['status']['phase']}, {conditions}")


@contextlib.contextmanager
def failing_with_any_thread() -> Iterator[None]:
    """Interrupts the block as soon as a thread of the kubelet or of the writer fails."""
    errors: list[BaseException | None] = []

    def report(failure: threading.ExceptHookArgs) -> None:
        errors.append(failure.exc_value)
        os.kill(os.getpid(), signal.SIGUSR1)

    def fail(*_: object) -> None:
        raise Failure("a thread has failed") from errors[0]

    signal.signal(signal.SIGUSR1, fail)
    threading.excepthook = report
    try:
        yield
    finally:
        # The threads lose their API server when the scenario ends.
        signal.signal(signal.SIGUSR1, signal.SIG_IGN)


@pytest.mark.timeout(1200)
@pytest.mark.namespaces(tools=TOOLS)
def test_life_of_a_release(rig: Rig) -> None:
    with failing_with_any_thread():
        life = Life(rig)
        rig.say("the API server runs on kv-server")

        for step in STEPS:
            try:
                step(life)
            except Exception:
                print_unready_pods(life.api)
                raise
            rig.say(f"{step.__name__.replace('_', ' ')}; longest pause of writes: {life.writer.longest_pause:.1f} s")
            life.writer.longest_pause = 0
        rig.say(f"none of {len(life.writer.acknowledged)} acknowledged writes was lost")
