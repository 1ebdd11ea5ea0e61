"""The counter of docs/guides/scripts.md."""

import os

import pytest
from rig import TOP, Cluster, Rig

pytestmark = pytest.mark.gate


def test_the_counter_counts_or_fails(rig: Rig) -> None:
    script = (TOP / "docs/guides/scripts.md").read_text().split("```sh\n")[1].split("```")[0]
    cluster = Cluster(rig, 1).up()
    env = {"PATH": f"{rig.programs}:{os.environ['PATH']}", "KV_ENDPOINTS": cluster.endpoints, "KV_TIMEOUT": "60s"}
    rig.run("sh", "-ec", f"for job in 1 2 3 4 5; do ({script}) & done; wait", env=env)
    cluster.kv("get", "visits", matches="^5$")

    cluster.stop(1)
    rig.run("sh", "-c", script, env={**env, "KV_TIMEOUT": "1s"}, code=5)
