"""The rollback of the README, as it says to run it without Docker."""

from __future__ import annotations

from typing import Any

from rig import Rig, eventually

from .commands import commands

HEADING = "Cut the network, and see a rollback"


def see_a_rollback(rig: Rig) -> None:
    def first_node() -> Any:
        return rig.run(rig.kv_client, "status", "--output=json", "--timeout=30s").json()["nodes"][0]

    eventually("a healthy cluster", lambda: rig.run(rig.kv_client, "status", "--check"))
    for command in commands(HEADING)[1:]:
        text = command.text.removeprefix("docker compose run --rm cli ")
        verb, *arguments = text.replace("node1", "127.0.0.1").split()
        # The put waits for all of its time.
        env = {"KV_TIMEOUT": None if verb == "put" else "60s"}
        command.check(rig.run(rig.kv_client, verb, *arguments, code=command.code, env=env).output)
        if verb == "put":
            isolated = first_node()
            assert isolated["last_log"] > isolated["committed"], "the put is not in the log"

    eventually("node 1 has caught up", lambda: first_node()["applied"] > isolated["committed"] + 1)
    rig.run(rig.kv_client, "get", "balance", "--consistency", "stale", "--endpoints=127.0.0.1:7301", code=3)
