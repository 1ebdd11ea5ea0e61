"""docs/guides/kubernetes.md, in a new cluster of kubeadm that has this store in the place of etcd."""

import shutil

import pytest
from lab import guide, images
from lab.images import REGISTRY
from lab.kube import Kubernetes, store_tag
from rig import TOP, Rig, eventually


@pytest.mark.timeout(3600)
def test_the_life_of_a_release(rig: Rig) -> None:
    release = Release(rig)
    for step in (
        release.install,
        release.connect,
        release.scale,
        release.upgrade,
        release.limit_a_prefix,
        release.lose_a_volume,
        release.restore_a_snapshot,
        release.lose_a_node,
        release.recover_a_survivor,
    ):
        rig.say(step.__name__)
        step()
        release.check()
        release.write(step.__name__)


def blocks(heading: str) -> list[str]:
    return guide.blocks("kubernetes", heading)


class Release:
    """A release of the chart, and the keys that it must have."""

    def __init__(self, rig: Rig) -> None:
        self.name = "kv"
        self.keys: list[str] = []
        self.cluster = Kubernetes(rig)
        version = rig.run(rig.kv_server, "--version").stdout.split()[1]
        for tag in (version, "NEW"):
            images.of_project(self.cluster.lab, f"kv:{tag}", "prebuilt")
        shutil.copytree(TOP / "kv-server/chart", self.cluster.lab.share / "chart")

        # Two, so that kubeadm also joins a member. The third node can be lost without the API.
        self.cluster.up(store_tag(), control_planes=2)
        self.cluster.serve_applications()
        self.run = self.cluster.nodes[0].run
        self.run("ln -s /share kv-server")
        # The restored release has a member on each node.
        values = f"image: {{repository: {REGISTRY}/kv}}\nspread: {{nodes: required}}\n"
        self.cluster.nodes[0].write("values.yaml", values)

    def write(self, key: str) -> None:
        self.run(f"kubectl exec {self.name}-0 -- /kv-client --timeout 60s put {key} written")
        self.keys.append(key)

    def check(self) -> None:
        eventually("helm test passes", lambda: self.run(f"helm test {self.name} --logs"), 300)
        for key in self.keys:
            self.run(f"kubectl exec {self.name}-0 -- /kv-client --timeout 60s get {key}", says="written")

    def install(self) -> None:
        [commands] = blocks("Install")
        build, _, install = commands.partition("\n")
        assert build.startswith("docker build"), "only the image is made in another way"
        self.run(install)

    def connect(self) -> None:
        [commands] = blocks("Connect")
        # On a control plane, port 2379 is taken.
        worker = self.cluster.nodes[2]
        forward, _, put = commands.partition("& } &&\n")
        worker.run(f"{forward} >/dev/null 2>&1 & }}")
        eventually("a write through the forwarded port", lambda: worker.run(put, says="OK"))

    def scale(self) -> None:
        [command] = blocks("Scale")
        for size in (5, 3):
            self.run(command.replace("replicas=5", f"replicas={size}"))
            self.run(f"kubectl wait statefulset/kv --for=jsonpath={{.status.readyReplicas}}={size} --timeout=4m")

    def upgrade(self) -> None:
        [command] = blocks("Upgrade")
        self.run(command)
        self.run("kubectl rollout status statefulset/kv", seconds=600)
        self.run("kubectl get pod kv-0 -o jsonpath={.spec.containers[0].image}", says="kv:NEW")

    def limit_a_prefix(self) -> None:
        [command] = blocks("Limit a prefix")
        self.run(command.replace("keys=100000", "keys=1"))
        self.run("kubectl rollout status statefulset/kv", seconds=600)
        self.write("app/first")
        self.run("kubectl exec kv-0 -- /kv-client --timeout 60s put app/second refused", code=7, says="app/")

    def lose_a_volume(self) -> None:
        self.run(blocks("A lost volume")[0])

    def restore_a_snapshot(self) -> None:
        self.run(blocks("Back up")[1])
        self.run("helm uninstall kv --wait")
        self.run(blocks("Uninstall")[0])

        restore, send = blocks("Restore")
        restore = restore.replace(",restore.until=latest", "")
        self.run(restore.replace("kubectl wait", f"{send.rstrip()} &&\nkubectl wait"))

    def lose_a_node(self) -> None:
        lost = self.cluster.nodes[2]
        # The other two nodes must be able to take its member.
        self.run("kubectl rollout status statefulset/kv")
        self.run("helm upgrade kv kv-server/chart --reuse-values --set spread.nodes=preferred,minReadySeconds=0")
        self.run("kubectl rollout status statefulset/kv", seconds=600)
        members = f"--selector app.kubernetes.io/component=member --field-selector spec.nodeName={lost.name}"
        pod = self.run(f"kubectl get pods {members} -o jsonpath={{.items[0].metadata.name}}").stdout

        self.run("kubectl delete pod kv-test")
        lost.crash()
        self.run(f"kubectl wait node/{lost.name} --for=condition=Ready=Unknown --timeout=4m")
        self.run("helm test kv", code=1, says="Failed")
        self.run(blocks("A lost volume")[1].replace("kv-1", pod), seconds=60)

    def recover_a_survivor(self) -> None:
        self.run("helm uninstall kv --wait --cascade foreground && sed -i /^spread/d values.yaml")
        self.name = "next"
        restore = blocks("Restore")[0].replace("restore.until=latest", "restore.fromClaim=data-kv-1")
        self.run(restore.replace(" kv ", " next ").replace("kv-restore", "next-restore"))
