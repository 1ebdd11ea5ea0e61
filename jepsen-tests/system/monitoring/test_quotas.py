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
    cluster.processes[1].wait_for_output("a quota refuses writes")
    for command in ("status", "du"):
        cluster.kv(command, says='WARNING: quota "app/" is 100% full: 1 of 1 keys')

    reload('"app/" = { keys = 2 }', "quotas reloaded")
    cluster.kv("put", "app/2", "x")
    children = cluster.kv("du", "--output=json").json()["children"]
    assert children == [{"key": "app/", "keys": 2, "bytes": 12, "history_versions": 0, "history_bytes": 0}]


def test_check_prints_the_quotas_and_refuses_a_star(rig: Rig) -> None:
    file = rig.folder / "quotas.toml"
    file.write_text('"app/" = { bytes = "1.5Ki" }')
    options = ["--id=1", "--members=1=127.0.0.1:7301", "--data=data", f"--quota-file={file}"]
    rig.run(rig.kv_server, "run", "--check", *options, says='quota "app/": at most 1536 bytes')
    file.write_text('"app/*" = { bytes = "1.5Ki" }')
    rig.run(rig.kv_server, "run", "--check", *options, code=2, says='no wildcards: write "app/"')
