"""A cluster of Kubernetes on three machines, made by kubeadm."""

from __future__ import annotations

import json
import re

from rig import Rig, tools

from . import guide, images
from .images import REGISTRY
from .machines import FILES, Lab, Machine

# Docker drops packets with addresses outside of an internal network, so this includes those of pods and services.
SUBNET = "198.19.128.0/18"
# These need a real file system, and not the container's overlay.
VOLUMES = ["/var/lib/containerd", "/var/lib/kubelet", "/var/lib/etcd", "/var/log", "/volumes", "/etc/kubernetes"]
# Local volumes are not recycled, so each claim uses up one of a node's.
VOLUME_COUNT = 12


def store_tag() -> str:
    """Returns the tag that the guide gives to the image for kubeadm."""
    [build] = guide.blocks("kubeadm", "Build the image")
    return build.splitlines()[0].removeprefix("TAG=")


class Kubernetes:
    """Images that are made in `lab` before `up` are on all nodes. The first node has the API's address, and DNS."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.lab = Lab(rig, SUBNET)
        self.version = rig.run(tools.kubeadm(), "version", "--output=short").stdout.strip()
        self.nodes: list[Machine] = []

        rig.run("cc", "-static", "-Os", "-o", "pause", FILES / "pause.c")
        images.of_programs(self.lab, "pause:3.10.1", rig.folder / "pause")
        for name in ("kube-apiserver", "kube-controller-manager", "kube-scheduler"):
            images.of_programs(self.lab, f"{name}:{self.version}", tools.kube_apiserver().with_name(name))
        images.of_project(self.lab, f"etcd:{store_tag()}", "kubeadm-prebuilt")

    def up(self, etcd_tag: str, control_planes: int) -> None:
        self.rig.say("three machines")
        self.nodes = [self._machine(number) for number in (1, 2, 3)]
        first = self.nodes[0]

        self.rig.say("kubeadm init")
        [etcd] = guide.blocks("kubeadm", "Create a new cluster", "yaml")
        etcd = etcd.replace("REGISTRY", REGISTRY).replace("TAG", etcd_tag)
        settings = (FILES / "kubeadm.yaml").read_text().replace("@VERSION@", self.version).replace("# @ETCD@", etcd)
        first.write("kubeadm.yaml", settings)
        printed = first.run("kubeadm init --config kubeadm.yaml --upload-certs", seconds=600).stdout
        as_control_plane, as_worker = re.findall(r"kubeadm join (?:.*\\\n)*.*", printed)

        for number, node in enumerate(self.nodes[1:], start=2):
            self.rig.say(f"{node.name} joins")
            join = as_worker
            if number <= control_planes:
                join = f"{as_control_plane} --apiserver-advertise-address {node.address}"
            node.run(f"{join} --ignore-preflight-errors SystemVerification", seconds=600)

        access = first.run("cat /etc/kubernetes/admin.conf").stdout
        for node in self.nodes:
            node.write(".kube/config", access)
        first.run("kubectl wait --for=condition=Ready node --all --timeout=4m")

    def serve_applications(self) -> None:
        """Adds services, DNS and volumes, and enforces the strictest standard for pods."""
        first = self.nodes[0]
        for node in self.nodes:
            node.run("cp /lab/kube-proxy.service /etc/systemd/system && systemctl enable --now kube-proxy")
            node.run(f"mkdir /volumes/{{1..{VOLUME_COUNT}}}")
            node.run(f"/lab/volumes {node.name} 1 {VOLUME_COUNT} | kubectl apply -f -")
            node.run(f"kubectl taint node {node.name} node-role.kubernetes.io/control-plane-", code=None)
        first.run("systemd-run --unit coredns --property Restart=always coredns -conf /lab/Corefile")
        first.run("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")

    def _machine(self, number: int) -> Machine:
        programs = [tools.kubeadm().with_name(name) for name in ("kubeadm", "kubelet", "kube-proxy")]
        programs += [tools.kubectl(), tools.helm(), tools.conda("coredns=1.8.4") / "coredns"]
        programs += [tools.etcdctl(), self.rig.kv_server]
        options = [
            # runc needs pivot_root and keyctl, which Docker's profile lacks. Pods still get the profile of containerd.
            "--security-opt=seccomp=unconfined",
            "--add-host=api:198.19.128.11",
            f"--env=REGISTRY={REGISTRY}",
            f"--env=TAG={store_tag()}",
            *(f"--volume={folder}" for folder in VOLUMES),
            *(f"--volume={program}:/usr/local/bin/{program.name}:ro" for program in programs),
        ]
        node = Machine(self.lab, f"n{number}", f"198.19.128.1{number}", options)

        addresses = {
            "type": "host-local",
            "dataDir": "/run/cni-ipam",
            "subnet": f"198.19.13{number}.0/24",
            "routes": [{"dst": SUBNET}],
        }
        network = {"cniVersion": "0.4.0", "name": "lab", "plugins": [{"type": "ptp", "ipam": addresses}]}
        node.write("/etc/cni/net.d/lab.conflist", json.dumps(network))
        node.run(f"""
            install -D -m 644 /lab/containerd.toml /etc/containerd/config.toml
            sed s/@ADDRESS@/{node.address}/ /lab/kubelet.service >/etc/systemd/system/kubelet.service
            systemctl enable kubelet
            systemctl enable --now containerd
            for archive in /share/*.tar; do ctr --namespace k8s.io images import $archive; done
        """)
        return node
