"""Commands for keys that expire, and the warnings of `put`."""

import json
import os

import pytest
from rig import Cluster, Rig

pytestmark = pytest.mark.gate

WARNING = "had a TTL, and no longer expire"


def test_every_command_that_removes_a_ttl_says_so(rig: Rig) -> None:
    kv = Cluster(rig, 1).up().kv
    many = "".join(json.dumps({"op": "put", "key": key, "value": ""}) + "\n" for key in [*map(str, range(600)), "k"])
    kv("batch", stdin=many)
    for arguments, stdin in [
        (["put", "k", "2"], ""),
        (["txn"], '{"put":{"k":"2"}}'),
        (["txn"], '{"if":[{"key":"k","absent":true}],"then":[],"else":[{"put":"k","value":"2"}]}'),
        (["txn"], '{"put":{"k":"2"},"increment":{"n":1}}'),
        (["batch"], many),
    ]:
        kv("put", "k", "1", "--ttl=1h")
        assert f"`k` {WARNING}" in kv(*arguments, stdin=stdin).stderr, arguments

    assert not kv("put", "k", "1").says(WARNING)
    for command in "put k 1 --keep-lease", "cas k 1 1 --lease=0", "incr k", "delete k", "persist k", "-q put k 1":
        kv("put", "k", "1", "--ttl=1h")
        assert not kv(*command.split()).says(WARNING), command


def test_a_conditional_update_keeps_the_ttl_unless_told_otherwise(rig: Rig) -> None:
    kv = Cluster(rig, 1).up().kv
    holds = '"if":[{"key":"k","value":"1"}]'
    for arguments, stdin, is_kept in [
        ("cas k 1 2", "", True),
        ("cas k --rev REV 2", "", True),
        ("batch", '{"op":"put","key":"k","value":"2","if_rev":REV}', True),
        ("txn", "{" + holds + ',"put":{"k":"2"}}', True),
        ("txn", "{" + holds + ',"put":{"k":"2"},"increment":{"n":1}}', True),
        ("txn", "{" + holds + ',"then":[{"put":"k","value":"2"}]}', True),
        ("txn", "{" + holds + ',"then":[{"put":"k","value":"2","lease":"0"}]}', False),
        ("cas k 1 2 --lease=0", "", False),
    ]:
        revision = str(kv("put", "k", "1", "--ttl=1h", "--output=json").json()["rev"])
        kv(*arguments.replace("REV", revision).split(), stdin=stdin.replace("REV", revision))
        assert (kv("get", "k").stdout, kv("ttl", "k").stdout != "none\n") == ("2\n", is_kept), (arguments, stdin)


def test_a_ttl_is_shown_changed_and_removed(rig: Rig) -> None:
    kv = Cluster(rig, 1).up().kv
    key, value = os.fsdecode(b"k\xff"), b"\0\xfe\n"
    for command in ["ttl", key], ["expire", key, "1h"], ["persist", key]:
        kv(*command, code=3, says="not found")

    kv("cas", key, "--absent", "-", "--ttl=1h", stdin=value, says="; lease ")
    assert "condition" not in kv("cas", key, "--absent", "2", "--ttl=1h", "--output=json", code=4).json()
    lease = kv("expire", key, "2h", "--output=json", "--token-file=token").json()["lease"]
    kv("resolve", "--token-file=token")
    shown = kv("ttl", key, "--output=json").json()
    assert (shown["key_b64"], shown["lease"], shown["ttl_ms"]) == ("a/8=", lease, 7_200_000)

    kv("persist", key, says="committed")
    assert kv("persist", key, "--output=json").json() == {"unchanged": True}
    assert (kv("get", "--raw", key).raw, kv("ttl", key).stdout, kv("lease", "list").stdout) == (value, "none\n", "")


def test_a_watch_tells_an_expiry_from_a_delete(rig: Rig) -> None:
    kv = Cluster(rig, 1).up().kv
    after = kv("put", "a", "1", "--ttl=1h", "--output=json").json()["rev"]
    kv("delete", "a")
    kv("put", "a", "1", "--ttl=1s")
    lines = kv("watch", "a", "--after", after, "--limit=3", "--output=json").stdout.splitlines()
    events = [json.loads(line) for line in lines]
    assert [(it["event"], it.get("expired")) for it in events] == [("delete", False), ("put", None), ("delete", True)]


def test_only_an_argument_gives_an_empty_value(rig: Rig) -> None:
    kv = Cluster(rig, 1).up().kv
    kv("put", "k", "")
    assert kv("get", "--raw", "k").raw == b""
    kv("cas", "k", "@/dev/null", "1")
    kv("cas", "k", "1", "-", code=2, says="stdin is empty")


def test_a_mistake_is_called_denied_only_in_json(rig: Rig) -> None:
    kv = Cluster(rig, 1).up().kv
    kv("put", "k", "1", "--lease=1f", code=7, says="not committed: there is no lease 1f")
    kv("get", "k", "--rev=999999", code=7, says="cannot read: revision 999999 does not exist yet")
    refused = kv("put", "k", "1", "--lease=1f", "--output=json", code=7).json()
    assert refused["reason"] == "denied" and refused["message"].startswith("denied: there is no lease")
