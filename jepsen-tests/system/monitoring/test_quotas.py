"""Tests the quota file of a running node."""

import signal

from rig import Cluster, Rig


def test_sighup_reloads_the_quotas_unless_the_file_is_wrong(rig: Rig) -> None:
    file = rig.folder / "quotas.toml"
    file.write_text('"app/" = { keys = 1 }')
    cluster = Cluster(rig, 1, options={"quota-file": file}).up()

    def reload(text: str, logged: str) -> None:
        file.write_text(text)
        cluster.processes[1].signal(signal.SIGHUP)
        cluster.processes[1].wait_for_output(logged)

    cluster.kv("put", "app/1", "x")
    reload('"app/" = { key = 2 }', "keeps its quotas")
    cluster.kv("put", "app/2", "x", code=7, says="quota of 1 keys")

    reload('"app/" = { keys = 2 }', "quotas reloaded")
    cluster.kv("put", "app/2", "x")
    children = cluster.kv("du", "--output=json").json()["children"]
    assert children == [{"key": "app/", "keys": 2, "bytes": 12, "history_versions": 0, "history_bytes": 0}]
