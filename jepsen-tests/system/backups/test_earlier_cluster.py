"""Empty nodes whose target has the backups of an earlier cluster, or may have."""

import pytest
from rig import Cluster, Rig, eventually

pytestmark = pytest.mark.gate


def with_backups(rig: Rig, size: int) -> Cluster:
    return Cluster(rig, size, options={"backup-to": rig.folder / "backups", "backup-key-file": rig.keygen("backup.key")})


def back_up(cluster: Cluster) -> None:
    revision = cluster.kv("put", "key", "value", "--output=json").json()["rev"]
    eventually("a backup", lambda: (cluster.status().get("backup", {}).get("rev") or 0) >= revision)


def waits(cluster: Cluster, cause: str) -> None:
    cluster.start()
    cluster.processes[1].wait_for_output(rf"{cause}.*\n  kv-server start-over {cluster.data(1)}$")
    cluster.kv("get", "key", "--timeout=1s", code=5, says="an earlier cluster may have existed")


def test_they_stop_a_bootstrap_but_no_replacement(rig: Rig) -> None:
    cluster = with_backups(rig, 3)
    cluster.options["replace-lost"] = "true"
    back_up(cluster.up())
    cluster.wipe(1)
    cluster.start(1)
    cluster.processes[1].wait_for_output("this member is rebuilt")

    cluster.wipe()
    # The lowest id bootstraps, and has to learn of the backups from the others.
    cluster.node_options[1] = {"backup-to": None}
    waits(cluster, "node 2 .* has backups of cluster")
    rig.run(rig.kv_server, "start-over", cluster.data(3), says="is now a member of cluster")
    cluster.up().kv("get", "key", code=3)
    rig.run(rig.kv_server, "start-over", cluster.data(3), code=1, says="nothing was changed")


def test_an_order_does_not_outlast_its_command(rig: Rig) -> None:
    cluster = with_backups(rig, 1)
    back_up(cluster.up())
    cluster.wipe()
    waits(cluster, "has backups of cluster")
    cluster.stop()
    rig.run(rig.kv_server, "start-over", cluster.data(1), code=1, says="no node runs")

    # A command that is killed leaves this.
    (cluster.data(1) / "START-OVER").touch()
    waits(cluster, "has backups of cluster")


def test_a_target_that_fails_holds_a_first_start_back_until_it_works(rig: Rig) -> None:
    target = rig.folder / "backups"
    target.symlink_to(target)
    cluster = with_backups(rig, 1)
    waits(cluster, "cannot look for backups")
    target.unlink()
    back_up(cluster.up())


def test_the_volume_of_an_earlier_cluster_is_refused(rig: Rig) -> None:
    cluster = with_backups(rig, 1)
    cluster.options["evidence-dir"] = rig.folder / "evidence"
    back_up(cluster.up())
    cluster.stop()
    volume = cluster.data(1).rename(rig.folder / "unmounted")
    waits(cluster, "was a member of cluster")
    rig.run(rig.kv_server, "start-over", cluster.data(1))
    cluster.up().kv("put", "key", "newer")
    eventually("a record of the new cluster", lambda: (rig.folder / "evidence/node-1").read_text().count("\n") == 2)

    cluster.wipe()
    volume.rename(cluster.data(1))
    rig.run(*cluster.command(1), code=7, says="has been a member of cluster")
    (rig.folder / "evidence/node-1").unlink()
    cluster.up().kv("get", "key", says="value")
