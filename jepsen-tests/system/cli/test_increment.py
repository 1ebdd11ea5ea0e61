"""`incr`, and increments in `txn`."""

import pytest
from rig import Cluster, Rig

pytestmark = pytest.mark.gate


def test_an_increment_prints_its_value_or_changes_nothing(rig: Rig) -> None:
    cluster = Cluster(rig, 1).up()
    cluster.kv("incr", "n", matches="^1$")
    assert cluster.kv("incr", "n", "-3", "--output=json").json()["value"] == -2
    cluster.kv("incr", "n", "1.5", code=2)

    once = '{"if": [{"key": "text", "absent": true}], "put": {"text": "x"}, "increment": {"n": 10, "m": 1}}'
    assert cluster.kv("txn", "--output=json", stdin=once).json()["incremented"] == {"m": 1, "n": 8}
    cluster.kv("txn", stdin=once, code=4)
    cluster.kv("txn", stdin='{"increment": {"n": 1, "text": 1}}', code=1, says="not committed")
    cluster.kv("get", "n", matches="^8$")
