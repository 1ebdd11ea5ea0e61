"""`incr`, and increments in `txn`."""

import pytest
from rig import Cluster, Rig, eventually


@pytest.mark.gate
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


@pytest.mark.gate
def test_bounds_and_a_time_to_live(rig: Rig) -> None:
    cluster = Cluster(rig, 1).up()
    cluster.kv("incr", "window", "--ttl=1s", matches="^1$")
    cluster.kv("incr", "n", "7", "--max=7", matches="^7$")
    cluster.kv("incr", "n", "-50", "--min", "-1", code=4, says="below the minimum of -1")
    cluster.kv("incr", "n", "--min=2", "--max=1", code=2)

    bounded = '"increment": {"m": 1, "n": {"by": 1, "max": 7}}'
    cluster.kv("txn", stdin=f"{{{bounded}}}", code=4, says="`n` above the maximum of 7")
    assert cluster.kv("txn", "--output=json", stdin=f'{{{bounded}, "else": []}}').json()["branch"] == "else"
    cluster.kv("txn", stdin='{"if": [{"key": "n", "value": "49", "is": ">"}]}', code=2, says="a number as text")
    eventually("the counter expires", lambda: cluster.kv("get", "window", code=3))
