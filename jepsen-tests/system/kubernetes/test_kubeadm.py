"""docs/guides/kubeadm.md, on three control planes that begin with real etcd."""

import pytest
from lab import guide, images
from lab.kube import Kubernetes, store_tag
from lab.machines import Machine
from rig import Rig, eventually, tools

# CoreDNS is no pod here, and a container cannot read the configuration of the kernel. The job of CreateJob has
# only 15 s, so the scenario runs its own.
IGNORED_CHECKS = "SystemVerification,CoreDNSUnsupportedPlugins,CoreDNSMigration,CreateJob"


@pytest.mark.gate
def test_the_tag_in_the_guide_has_both_versions(rig: Rig) -> None:
    as_etcd = rig.run(rig.kv_server, "etcd", "--version").stdout.split()[2]
    own = rig.run(rig.kv_server, "--version").stdout.split()[1]
    assert store_tag() == f"{as_etcd}-kv.{own}"


@pytest.mark.timeout(3600)
def test_a_running_cluster_moves_and_is_upgraded(rig: Rig) -> None:
    cluster = Kubernetes(rig)
    etcd_tag = rig.run(tools.etcd(), "--version").stdout.split()[2] + "-0"
    next_tag = f"{store_tag()}.1"
    images.of_programs(cluster.lab, f"etcd:{etcd_tag}", tools.etcd(), tools.etcdctl())
    images.of_project(cluster.lab, f"etcd:{next_tag}", "kubeadm-prebuilt")
    cluster.up(etcd_tag, control_planes=3)
    first = cluster.nodes[0]
    snapshot, configure, stop, start, wait = guide.blocks("kubeadm", "Move a running cluster")

    rig.say("the move")
    first.run(snapshot)
    first.run("kv-server verify before-move.db")
    first.run(configure)
    first.run("kubectl create configmap before")
    everywhere(cluster, stop, start, wait)
    everywhere(cluster, "curl -fs http://127.0.0.1:2381/metrics | grep ^kv_")
    first.run("kubectl create configmap after")
    check_objects(cluster)

    rig.say("the controllers and the scheduler work")
    first.run("kubectl create job trial --image $REGISTRY/etcd:$TAG -- etcd --version")
    first.run("kubectl wait job/trial --for=condition=Complete --timeout=9m", seconds=600)

    rig.say("an upgrade of Kubernetes keeps the store")
    first.run("kubectl wait --for=condition=Ready node --all --timeout=4m")
    options = f"--yes --certificate-renewal=false --ignore-preflight-errors {IGNORED_CHECKS}"
    first.run(f"kubeadm upgrade apply {cluster.version} {options}", says="SUCCESS!", seconds=900)
    first.run("grep image: /etc/kubernetes/manifests/etcd.yaml", says=store_tag())
    check_objects(cluster)

    rig.say("an upgrade of the store")
    [upgrade] = guide.blocks("kubeadm", "Upgrade")
    first.run(f"TAG={next_tag}\n{configure}")
    everywhere(cluster, f"TAG={next_tag}\n{upgrade}")
    check_objects(cluster)

    rig.say("etcd's image comes back by accident, and serves nothing")
    last = cluster.nodes[-1]
    # The logs from before the move are also etcd's.
    last.run(f"{stop}\nrm -rf /var/log/pods/kube-system_etcd-*")
    # The upgrade has added flags that an older etcd would stop at, before it looks at the data.
    last.run("cp etcd-before.yaml /etc/kubernetes/etcd.yaml")
    last.run(f"TAG={etcd_tag}\n{start}")
    read_log = "cat /var/log/pods/kube-system_etcd-*/etcd/*.log"
    log = eventually("etcd refuses", lambda: last.run(read_log, matches='"level":"(fatal|panic)"'), 300, pause_max=2)
    assert log.says("invalid datadir") and not log.says("ready to serve client requests"), log
    last.run(f"TAG={next_tag}\n{stop}{start}{wait}", seconds=600)
    check_objects(cluster)


def everywhere(cluster: Kubernetes, *steps: str) -> None:
    for step in steps:
        for node in cluster.nodes:
            node.run(step, seconds=600)


def check_objects(cluster: Kubernetes) -> None:
    """Asks each API server for the objects by name, because a list may come from its cache."""

    def check(node: Machine) -> None:
        command = f"kubectl --server https://{node.address}:6443 get configmap before after"
        eventually(f"{node.name} has all objects", lambda: node.run(command), 300, pause_max=2)

    for node in cluster.nodes:
        check(node)
