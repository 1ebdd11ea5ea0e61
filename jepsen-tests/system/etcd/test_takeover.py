"""Stop etcd on all members, swap the program, start (docs/guides/from-etcd.md)."""

from __future__ import annotations

import base64
import itertools
import json
import shutil
import threading
from functools import partial
from http.client import HTTPConnection, HTTPException

import pytest
from rig import Rig, eventually

from .authority import Authority
from .installation import Installation, digests

ROOT = "--user=root:secret"


@pytest.fixture
def etcd(rig: Rig) -> Installation:
    """Three members of etcd with one key."""
    members = Installation(rig).use_etcd().up()
    members.ctl("put", "key", "first")
    return members


class Writer(threading.Thread):
    """Writes to one member until that fails."""

    def __init__(self, address: str, prefix: str) -> None:
        super().__init__(daemon=True)
        self.connection = HTTPConnection(address, timeout=30)
        self.prefix = prefix
        self.acknowledged: list[str] = []
        self.start()

    def run(self) -> None:
        for number in itertools.count():
            key = base64.b64encode(f"{self.prefix}/{number}".encode()).decode()
            try:
                self.connection.request("POST", "/v3/kv/put", json.dumps({"key": key, "value": key}))
                answer = json.loads(self.connection.getresponse().read())
            except (OSError, HTTPException):
                break
            if "header" in answer:
                self.acknowledged.append(key)
        self.connection.close()


@pytest.mark.gate
def test_keys_revisions_leases_and_users_are_there_and_etcd_can_return(rig: Rig) -> None:
    members = Installation(rig).use_etcd()
    authority = Authority(rig)
    members.with_tls = set(members.ids)
    members.own = {node: authority.peer_flags(f"peer{node}") for node in members.ids}
    members.up()
    lease = members.ctl("lease", "grant", 3600).stdout.split()[1]
    for command in (
        "put key first",
        "put key second",
        f"put leased yes --lease={lease}",
        "user add root:secret",
        "user add reader:word",
        "role add readers",
        "role grant-permission readers read key",
        "user grant-role reader readers",
        "auth enable",
        f"put last write {ROOT}",
    ):
        members.ctl(*command.split())
    rows = members.rows(1, ROOT)
    members.stop()
    files = {node: digests(members.data(node) / "member") for node in members.ids}

    members.use_ours().start()
    for node in members.ids:
        assert eventually("a member serves", partial(members.rows, node, ROOT)) == rows
    members.ctl("lease", "timetolive", lease, "--keys", ROOT).expect(says="[leased]")
    members.client(2, "--user=reader:word")("get", "key", says="second")
    members.client(2, "--user=reader:word")("put", "key", "third", code=1, says="permission denied")
    members.ctl("put", "after", "yes", ROOT)
    members.stop()
    members.start()
    eventually("the new key", lambda: members.ctl("get", "after", ROOT).says("yes"))
    members.stop()
    for node in members.ids:
        found = digests(members.data(node) / "member")
        del found[members.data(node) / "member/DATA-IS-IN-THE-PARENT-FOLDER"]
        assert found == files[node]

    members.use_etcd()
    rig.run(rig.kv_server, "hand-back", members.data(1), "--dry-run", says="gives up 1 revision")
    for node in members.ids:
        rig.run(*members.command(node), code=1, says="member and proxy directories exist")
        rig.run(rig.kv_server, "hand-back", members.data(node), says="etcd can now start")
    members.start()
    assert eventually("etcd serves", lambda: members.rows(1, ROOT)) == rows


def test_no_acknowledged_write_is_lost_if_etcd_was_killed(rig: Rig) -> None:
    # Its database then lacks what is in its log.
    members = Installation(rig, options={"backend-batch-interval": "1h"}).use_etcd().up()
    writers = [Writer(members.http[node], f"w{node}") for node in members.ids]
    eventually("300 writes", lambda: all(len(writer.acknowledged) > 100 for writer in writers))
    members.kill()
    for writer in writers:
        writer.join()

    members.use_ours().up()
    acknowledged = {key for writer in writers for key in writer.acknowledged}
    for node in members.ids:
        assert acknowledged <= {row["key"] for row in members.rows(node)}


def test_the_newest_member_counts_and_the_others_wait_for_it(etcd: Installation) -> None:
    etcd.kill(1)
    eventually("a write", lambda: etcd.attempt("put", "key", "second", node=2).code == 0)
    etcd.kill()

    etcd.use_ours().start(1)
    etcd.processes[1].wait_for_output("Another member may have later writes")
    assert etcd.attempt("get", "key").code != 0
    etcd.up().wait_for_voters(3)
    assert [etcd.value("key", node) for node in etcd.ids] == ["second"] * 3


def test_a_member_that_is_gone_is_given_up_only_on_request(etcd: Installation) -> None:
    etcd.kill()
    etcd.use_ours().start(1, 2)
    etcd.processes[1].wait_for_output("imported the data of etcd")
    etcd.processes[2].wait_for_output("imported the data of etcd")
    assert etcd.attempt("get", "key").code != 0

    etcd.stop()
    etcd.options["force-new-cluster"] = "true"
    etcd.start(1, 2)
    etcd.wait_until_ready()
    etcd.ctl("put", "shared", "yes")
    assert (etcd.value("key", 2), etcd.value("shared", 2)) == ("first", "yes")


def test_a_member_is_not_forced_beside_a_running_etcd(etcd: Installation) -> None:
    etcd.kill(1)
    etcd.own[1]["force-new-cluster"] = "true"
    etcd.use_ours().start(1)
    etcd.processes[1].wait_for_output("--force-new-cluster waits .* etcd still runs there")
    assert etcd.attempt("get", "key").code != 0


def test_members_whose_source_is_lost_import_again(rig: Rig, etcd: Installation) -> None:
    etcd.kill()
    members = etcd.use_ours()
    # A member starts again when it gives its import up. Without the folder of its log, it ends there instead.
    members.options["log-outputs"] = "stderr,logs/all"
    (rig.folder / "logs").mkdir()
    members.start(1, 2)
    for node in (1, 2):
        members.processes[node].wait_for_output("listening")
    with members.paused(1, 2):
        members.start(3)
        members.processes[3].wait_for_output("listening")
        shutil.rmtree(rig.folder / "logs")
    eventually("two members give way", lambda: sum(it.is_running() for it in members.processes.values()) == 1)
    held = [node for node in members.ids if not members.processes[node].is_running()]
    for node in held:
        del members.processes[node]
    del members.options["log-outputs"]
    [source] = members.processes
    members.processes[source].wait_for_output("holds clients back")
    assert members.attempt("put", "key", "on one disk", node=source).code != 0

    members.wipe(source)
    # This start ends after it has set the import aside, and before it has made files of its own.
    rig.run(*members.command(held[0]), "--listen-peer-urls=http://198.18.255.1:2380", code=None, says="former data")
    members.start(*held)
    for node in held:
        members.processes[node].wait_for_output("listening")
    members.stop()
    for node in held:
        rig.run(rig.kv_server, "set-aside", members.data(node), says="member/ has stayed")
    members.options["force-new-cluster"] = "true"
    members.start(*held)
    members.wait_until_ready()
    assert members.value("key", min(held)) == "first"


def test_removing_the_files_of_etcd_loses_nothing(etcd: Installation) -> None:
    etcd.kill()
    etcd.use_ours().up().wait_for_voters(3)
    etcd.ctl("put", "key", "second")
    etcd.stop()

    for _ in range(3):
        for node in etcd.ids:
            shutil.rmtree(etcd.data(node) / "member", ignore_errors=True)
        assert etcd.up().value("key") == "second"
        etcd.stop()


def test_a_folder_in_use_or_with_a_damaged_log_is_refused_unchanged(rig: Rig) -> None:
    member = Installation(rig, 1, {"backend-batch-interval": "1h"}).use_etcd().up()
    for number in range(20):
        member.ctl("put", f"key{number}", f"value-{number}-of-the-log")
    member.use_ours()
    rig.run(*member.command(1), code=1, says="Stop it first")

    member.kill()
    [log] = (member.data(1) / "member/wal").glob("*.wal")
    log.write_bytes(log.read_bytes().replace(b"value-10-of", b"VALUE-10-of"))
    files = digests(member.data(1))
    rig.run(*member.command(1), code=1, says="cannot be taken over, and is unchanged")
    assert digests(member.data(1)) == files


def test_a_setting_lets_etcd_return_without_a_command(rig: Rig) -> None:
    member = Installation(rig, 1).use_etcd().up()
    member.ctl("put", "key", "etcd's")
    member.kill()
    member.use_ours().up().ctl("put", "key", "ours")
    member.stop()
    process = rig.start("allowing", *member.command(1), env={"KV_ALLOW_ETCD_ROLLBACK": "true"})
    process.wait_for_output("ready to serve")
    process.stop()
    assert member.use_etcd().up().value("key") == "etcd's"


def test_after_the_way_back_neither_side_is_chosen_in_silence(rig: Rig) -> None:
    member = Installation(rig, 1).use_etcd().up()
    member.kill()
    member.use_ours().up().ctl("put", "key", "ours")
    member.stop()
    rig.run(rig.kv_server, "hand-back", member.data(1))
    member.use_etcd().up().ctl("put", "key", "etcd's")
    member.kill()

    member.use_ours()
    rig.run(*member.command(1), code=1, says="kv-server set-aside")
    rig.run(rig.kv_server, "set-aside", member.data(1))
    assert member.up().value("key") == "etcd's"
