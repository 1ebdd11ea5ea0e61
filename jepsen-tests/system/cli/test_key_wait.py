"""`key wait` and the key files of users who are not connected (docs/guides/encryption.md)."""

from __future__ import annotations

import pytest
from rig import Cluster, Ended, Rig, eventually


@pytest.mark.gate
def test_the_old_key_is_needed_until_each_users_file_has_the_new_one(rig: Rig) -> None:
    key = rig.keygen()
    cluster = Cluster(rig, key_file=key).up()

    def as_user(name: str, *arguments: str, code: int = 0) -> Ended:
        return cluster.kv("--key-file", f"{name}.key", *arguments, code=code)

    for name in ("nightly", "shop", "gone"):
        cluster.kv("user", "add", name, "--new-key", f"{name}.key")
    rig.run(rig.kv_server, "keygen", "--add", key)
    eventually("two keys at each node", lambda: cluster.kv("key", "status", says=" new "))
    cluster.kv("key", "wait", "--timeout=3s", code=1, says="gone, nightly, shop")

    as_user("shop", "key", "update")
    as_user("nightly", "status")
    cluster.kv("user", "delete", "gone")
    cluster.kv("user", "add", "recent", "--new-key", "recent.key")
    eventually("one user", lambda: cluster.kv("key", "status", "--output=json").json()["old_users"] == ["nightly"])
    assert not as_user("shop", "key", "wait", "--timeout=1s", code=1).says("nightly")

    as_user("nightly", "key", "update")
    cluster.kill(1)
    cluster.up().kv("key", "wait")


def test_the_followers_also_see_the_file_of_a_new_user(rig: Rig) -> None:
    key = rig.keygen()
    cluster = Cluster(rig, key_file=key).up()
    rig.run(rig.kv_server, "keygen", "--add", key)
    eventually("two keys at each node", lambda: cluster.kv("key", "status", says=" new "))
    for number in range(30):
        cluster.kv("user", "add", f"user{number}", "--new-key", f"user{number}.key")

    for node in (1, 2):
        cluster.kill(node)
        cluster.up()
    cluster.kv("key", "wait", "--timeout=5s")
