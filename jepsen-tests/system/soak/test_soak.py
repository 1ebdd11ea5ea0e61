"""Three nodes with constant live data. SOAK_MINUTES sets the length of each scenario."""

import os
import time

import pytest
from kv_client import Client
from rig import Cluster, Rig, eventually

from . import usage
from .load import Load, Pace

SECONDS = 60 * int(os.environ.get("SOAK_MINUTES", "60"))


@pytest.mark.timeout(SECONDS + 900)
@pytest.mark.parametrize("pace", [Pace(2, 8_000), Pace(3, 450_000)], ids=["slow", "fast"])
def test_resources_level_off(rig: Rig, pace: Pace) -> None:
    is_fast = pace.count * pace.size > usage.MIB
    options: dict[str, object] = {"history-age": "1m"}
    if not is_fast:
        # Backups keep at least an hour of changes, which would be gigabytes.
        rig.run(rig.programs / "kv-server", "keygen", "--out", "backup.key")
        options |= {"backup-to": rig.folder / "backups", "backup-key-file": "backup.key", "backup-full-every": "5m"}
    cluster = Cluster(rig, options=options).up()
    samples: dict[int, list[usage.Usage]] = {node: [] for node in cluster.ids}
    restarted = next(node for node in cluster.ids if node != cluster.leader())

    with Client(cluster.endpoints, timeout=60) as client:
        load = Load(cluster, client, pace, seed=1)
        load.fill()
        begun = time.monotonic()
        while time.monotonic() < begun + SECONDS:
            load.run_one_second()
            if load.turn % 5 == 0:
                for node in cluster.ids:
                    samples[node].append(usage.measure(cluster, node))
                    history = max(sample["history, MiB"] for sample in samples[node])
                    assert samples[node][-1]["disk, MiB"] < 2 * (load.live_size() / usage.MIB + history) + 512
            if load.turn % 300 == 0:
                (cluster.kill if load.turn % 600 else cluster.stop)(restarted)
                cluster.up()
            eventually("the next second", lambda: time.monotonic() >= load.next_turn_at)
        load.check_all()
    if not is_fast:
        eventually("verified backups", lambda: cluster.kv("status", "--check", says="the backups are verified"))

    rate = load.written / usage.MIB / SECONDS
    print(f"\n{rate:.2f} MiB/s; node {restarted} restarts; peaks of each {SECONDS // 6} s:")
    for name in samples[1][0]:
        for node in cluster.ids:
            print(f"{name:14} node {node}", *(f"{peak:5.0f}" for peak in usage.peaks(samples[node], name, 6)))
    assert not [f"node {node}: {growth}" for node in cluster.ids for growth in usage.growing(samples[node])]
    assert rate > 1 or not is_fast, "the machine is too slow for this load"

    if SECONDS < usage.TREND_SECONDS_MIN:
        assert not os.environ.get("CI"), "this run is too short to show a slow leak"
        print("SKIPPED: this run is too short to show a slow leak")
        return
    trends = {node: usage.memory_trend(samples[node], SECONDS) for node in cluster.ids if node != restarted}
    print("trend of the memory in MiB per hour, by node:", {node: round(trend, 1) for node, trend in trends.items()})
    assert max(trends.values()) < usage.TREND_MAX
