"""The server under the name `etcd`, with the certificates and the static pod that kubeadm writes."""

from __future__ import annotations

import re
import shutil
from functools import partial

import pytest
from rig import Process, Rig, eventually, namespaces, tools

from .programs import READY, Etcdctl, curl, request, start_as_etcd

pytestmark = pytest.mark.namespaces(tools=[tools.kubeadm, curl])

# The names sort in reverse, so each new member is the first one in its list.
NAMES = {1: "cp-c", 2: "cp-b", 3: "cp-a"}
PHASES = ("certs etcd-ca", "certs etcd-server", "certs etcd-peer", "certs apiserver-etcd-client", "etcd local")
CONFIGURATION = """\
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint:
  advertiseAddress: {machine.address}
nodeRegistration:
  name: {machine.name}
  criSocket: unix:///none
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: {version}
encryptionAlgorithm: ECDSA-P256
etcd:
  local:
    extraArgs:
      - name: listen-metrics-urls
        value: http://{machine.loopback}:2381
"""


class Machine:
    """A machine of the control plane, with its own root folder and loopback address."""

    pod: Process

    def __init__(self, rig: Rig, number: int) -> None:
        self.rig = rig
        self.name = NAMES[number]
        self.address = f"198.18.0.{number}"
        self.loopback = f"127.0.0.{number}"
        self.root = rig.folder / self.name
        self.data = self.root / "var/lib/etcd"
        self.pki = self.root / "etc/kubernetes/pki/etcd"
        self.pki.mkdir(parents=True)

        client = rig.folder / NAMES[1] / "etc/kubernetes/pki/apiserver-etcd-client"
        self.tls = [f"--cacert={self.pki}/ca.crt", f"--cert={client}.crt", f"--key={client}.key"]
        self.ctl = Etcdctl(rig, f"--endpoints=https://{self.address}:2379", *self.tls)

    def run_kubeadm(self) -> None:
        kubeadm = tools.kubeadm()
        version = self.rig.run(kubeadm, "version", "--output=short").stdout.strip()
        (self.root / "kubeadm.yml").write_text(CONFIGURATION.format(machine=self, version=version))
        for phase in PHASES:
            self.rig.run(kubeadm, "--rootfs", self.root, "init", "phase", *phase.split(), "--config=/kubeadm.yml")

    def start(self, *flags: str) -> None:
        """Starts the command of the static pod."""
        manifest = (self.root / "etc/kubernetes/manifests/etcd.yaml").read_text()
        manifest = manifest.replace("=/", f"={self.root}/").replace("127.0.0.1:2379", f"{self.loopback}:2379")
        self.pod = start_as_etcd(self.rig, self.name, *re.findall("^    - (--.*)", manifest, re.MULTILINE), *flags)

    def wait_for_probes(self) -> None:
        for path in ("livez", "readyz", "health?serializable=true"):
            eventually(f"{self.name} passes /{path}", partial(request, self.rig, f"http://{self.loopback}:2381/{path}"))

    def add(self, other: Machine, *options: str) -> tuple[str, list[str]]:
        """Adds a member. Returns its id, and the flags with which it joins."""
        command = ["member", "add", other.name, *options, f"--peer-urls=https://{other.address}:2380"]
        output = eventually(f"{other.name} is added", lambda: self.ctl(*command)).stdout
        [member] = re.findall(r"Member +(\w+)", output)
        [members] = re.findall('ETCD_INITIAL_CLUSTER="(.*)"', output)
        return member, [f"--initial-cluster={members}", "--initial-cluster-state=existing"]


@pytest.fixture
def first(rig: Rig) -> Machine:
    namespaces.add_hosts(rig, {f"198.18.0.{number}": f"machine{number}" for number in NAMES})
    machine = Machine(rig, 1)
    machine.run_kubeadm()
    machine.start()
    machine.wait_for_probes()
    return machine


def join(first: Machine, number: int) -> Machine:
    """Does what `kubeadm join --control-plane` does: adds a learner, starts it, and promotes it."""
    new = Machine(first.rig, number)
    for file in ("ca.crt", "ca.key"):
        shutil.copy(first.pki / file, new.pki)
    new.run_kubeadm()

    member, flags = first.add(new, "--learner")
    first.ctl("member", "promote", member, code=1, says="in sync with leader")
    first.ctl.write_and_read()

    new.start(*flags)
    eventually(f"{new.name} is promoted", lambda: first.ctl("member", "promote", member))
    new.wait_for_probes()
    new.pod.wait_for_output(READY)
    row = f"{member}, started, {new.name}, https://{new.address}:2380, https://{new.address}:2379, false"
    eventually(f"{new.name} publishes its name", lambda: first.ctl("member", "list", says=row))
    return new


def test_the_first_member_serves_clients_with_a_certificate(rig: Rig, first: Machine) -> None:
    url = "https://127.0.0.1:2379"
    Etcdctl(rig, f"--endpoints={url}", *first.tls).write_and_read()
    without_certificate = ["--cacert", first.pki / "ca.crt"]
    request(rig, *without_certificate, f"{url}/v3/kv/range", "--data", '{"key":"YQ=="}', code=22, says="403")
    request(rig, "http://127.0.0.1:2381/metrics", says="etcd_server_has_leader")


def test_the_first_member_returns_with_its_old_list(first: Machine) -> None:
    join(first, 2)
    third = join(first, 3)
    first.pod.stop()
    third.ctl.write_and_read()
    third.ctl("put", "missed", "yes")

    first.start()
    first.wait_for_probes()
    first.ctl("get", "missed", says="yes")
    first.pod.stop()


def test_the_first_member_is_replaced_and_then_restored_from_a_snapshot(rig: Rig, first: Machine) -> None:
    second = join(first, 2)
    third = join(first, 3)
    third.ctl("put", "kept", "yes")
    first.pod.stop()
    shutil.rmtree(first.data)

    [member] = re.findall(rf"(\w+), started, {first.name},", third.ctl("member", "list").stdout)
    eventually(f"{first.name} is removed", lambda: third.ctl("member", "remove", member))
    _, flags = third.add(first)
    first.start(*flags)
    first.wait_for_probes()
    first.ctl("get", "kept", says="yes")

    third.ctl("snapshot", "save", "snapshot")
    for machine in (third, second, first):
        machine.pod.stop()
    shutil.rmtree(first.data)
    rig.run(rig.kv_server, "restore", "snapshot", "--id=1", f"--members=1={first.address}:2380", "--data", first.data)
    first.start()
    first.wait_for_probes()
    first.ctl("get", "kept", says="yes")
    first.pod.stop()
