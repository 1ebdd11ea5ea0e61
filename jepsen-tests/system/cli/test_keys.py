"""The commands for keys."""

import json
import random

from rig import Cluster, Rig

from .values import VALUE_MAX


def test_a_transaction_from_a_file(rig: Rig, cluster: Cluster) -> None:
    for value in ("goodbye", "hello"):
        transaction = {"if": [{"key": "greeting", "value": value}], "put": {"pair/a": "1", "pair/b": "1"}}
        (rig.folder / f"if-{value}").write_text(json.dumps(transaction))

    cluster.kv("put", "greeting", "goodbye")
    cluster.kv("txn", "if-goodbye")
    assert cluster.kv("list", "pair/", "--count").stdout == "2\n"
    cluster.kv("txn", "if-hello", code=4)


def test_a_key_is_created_changed_and_deleted_once(cluster: Cluster) -> None:
    cluster.kv("cas", "fresh", "--absent", "one")
    cluster.kv("cas", "fresh", "--absent", "two", code=4)

    revision = cluster.kv("get", "fresh", "--output=json").json()["mod_rev"]
    cluster.kv("cas", "fresh", "--rev", revision, "two")
    cluster.kv("cas", "fresh", "--rev", revision, "three", code=4)

    cluster.kv("delete", "fresh")
    assert cluster.kv("delete", "fresh", "--output=json").json()["existed"] is False


def test_values_return_byte_for_byte(rig: Rig, cluster: Cluster) -> None:
    largest = random.randbytes(VALUE_MAX)
    (rig.folder / "largest").write_bytes(largest)
    cluster.kv("put", "big", "@largest")
    assert cluster.kv("get", "big", "--raw").raw == largest

    cluster.kv("put", "piped", "-", stdin=b"from stdin\n\0")
    assert cluster.kv("get", "piped", "--raw").raw == b"from stdin\n\0"


def test_a_thousand_puts_in_a_loop(cluster: Cluster) -> None:
    for number in range(1, 1001):
        cluster.kv("put", f"loop{number}", number)
    assert cluster.kv("get", "loop1000").stdout == "1000\n"


def test_bench_ends_by_itself(cluster: Cluster) -> None:
    assert cluster.kv("bench", "--clients=8", "--seconds=1", "--output=json").json()["committed"] > 0
