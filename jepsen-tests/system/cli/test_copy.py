"""`cp` and `mv` with real leases, rights and failures (docs/guides/import.md)."""

import json
import signal
from typing import Any

import pytest
from rig import Cluster, Rig, eventually


def keys_of(cluster: Cluster, prefix: str) -> dict[str, Any]:
    """Returns the metadata and the value of each key, by its name without the prefix."""
    lines = cluster.kv("list", prefix, "--values", "--output=json").stdout.splitlines()
    return {found["key"].removeprefix(prefix): found for found in map(json.loads, lines)}


@pytest.mark.gate
def test_a_copy_gets_the_time_that_is_left_and_a_move_keeps_the_lease(rig: Rig) -> None:
    cluster = Cluster(rig, 1, key_file=rig.keygen()).up()
    cluster.kv("put", "a/hour", "1", "--ttl=1h")
    cluster.kv("put", "a/day", "2", "--ttl=24h")
    cluster.kv("put", "a/never", "3")
    sources = keys_of(cluster, "a/")

    # This user could not add a key to the leases of the sources.
    cluster.kv("user", "add-app", "copier", "--prefix=b/")
    cluster.kv("role", "grant-permission", "copier", "read", "a/", "--prefix")
    cluster.kv("user", "add", "root", "--no-password")
    cluster.kv("user", "grant-role", "root", "root")
    cluster.kv("auth", "enable")
    copier = {"KV_CLIENT_CONFIG": "copier/client.toml"}
    rig.run(rig.kv_client, "cp", "--prefix", "a/", "b/", env=copier, says="3 keys copied at revision")
    rig.run(rig.kv_client, "mv", "a/never", "b/moved", env=copier, code=7)
    cluster.kv("import", "--prefix=a/many/", stdin=json.dumps({str(number): "" for number in range(100)}))
    rig.run(rig.kv_client, "mv", "--prefix", "a/many/", "b/many/", env=copier, code=7, says="0 committed")
    cluster.kv("delete", "--prefix=a/many/")
    copies = keys_of(cluster, "b/")
    assert set(copies) == set(sources) and len({copy["mod_rev"] for copy in copies.values()}) == 1
    assert copies["never"]["lease"] is None
    for name, hours in ("hour", 1), ("day", 24):
        assert copies[name]["lease"] != sources[name]["lease"]
        left = cluster.kv("lease", "show", copies[name]["lease"], "--output=json").json()["left_ms"]
        assert abs(left - hours * 3_600_000) < 600_000

    cluster.kv("mv", "--prefix", "a/", "c/")
    moved = keys_of(cluster, "c/")
    assert {name: key["lease"] for name, key in moved.items()} == {name: key["lease"] for name, key in sources.items()}
    assert not keys_of(cluster, "a/")


def test_a_large_move_survives_an_interruption_and_a_failover(rig: Rig) -> None:
    cluster = Cluster(rig).up()
    values = {f"{number:06}": str(number) for number in range(100_000)}
    cluster.kv("import", "--prefix=old/", stdin=json.dumps(values))

    def count(prefix: str) -> int:
        return int(cluster.kv("list", prefix, "--count").stdout)

    move = (rig.kv_client, "mv", "--prefix", "old/", "new/")
    first = rig.start("first", *move, env=cluster.variables())
    eventually("the first moves", lambda: count("new/") > 0)
    first.signal(signal.SIGINT)
    first.wait(code=130)
    assert int(cluster.kv("list", "--count").stdout) == len(values)
    left = count("old/")

    second = rig.start("second", *move, env=cluster.variables())
    leader = cluster.leader()
    eventually("further moves", lambda: count("old/") < left - 1_000, seconds=300)
    cluster.kill(leader)
    second.wait(seconds=300)
    assert count("old/") == 0
    assert {name: key["value"] for name, key in keys_of(cluster, "new/").items()} == values
