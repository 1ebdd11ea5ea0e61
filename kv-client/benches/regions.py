#!/usr/bin/env python3
"""Measures a cluster whose members stand far apart: regions.py PROGRAMS ROUND_TRIP_MS..

Starts three nodes on 127.0.0.1, with default settings, and lets each of them delay what it sends to the others. Prints
the median time of a put, and how long it takes until a new leader serves after the old one was suspended, five times.
PROGRAMS is the folder of `kv-server` and `kv-client`.
"""

import asyncio
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "python"))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "jepsen-tests/system"))
from kv_client.rpc.peer import Peer  # noqa: E402
from rig import Cluster, Rig, Settings  # noqa: E402


async def delay(port, others, round_trip_ms):
    """Lets the node at `port` delay each datagram to the others by half a round trip."""
    delay_us = round_trip_ms * 500
    policy = dict.fromkeys(("loss", "duplicate", "replay", "corrupt", "truncate"), 0)
    policy.update(cut=False, delay_min_us=delay_us, delay_max_us=delay_us)
    links = [
        {"direction": "Outgoing", "remote": {"V4": [[127, 0, 0, 1], other]}, "policy": policy} for other in others
    ]
    peer = await Peer().bind()
    node = await peer.connect(("127.0.0.1", port))
    await node.call("kv.faults", {"heal": False, "set": links})
    peer.close()


def measure(cluster, round_trip_ms):
    ports = [int(address.rpartition(":")[2]) for address in cluster.addresses.values()]
    for port in ports:
        asyncio.run(delay(port, [other for other in ports if other != port], round_trip_ms))
    report = cluster.kv("bench", "--output=json", "--seconds=5").json()
    times = []
    for _ in range(5):
        with cluster.paused(cluster.leader()):
            begin = time.monotonic()
            served = cluster.kv("wait", "--ready", "--timeout=20s", code=None).code == 0
            times.append(f"{time.monotonic() - begin:.1f} s" if served else "none in 20 s")
        if not served:
            break
        time.sleep(3)
    put_ms = report["put_latency_us"]["p50"] / 1000
    print(f"round trip {round_trip_ms} ms: put {put_ms:.0f} ms, new leader: {', '.join(times)}", flush=True)


for round_trip in map(int, sys.argv[2:]):
    with Rig(Settings(Path(sys.argv[1]).resolve())) as rig:
        measure(Cluster(rig, options={"http": None, "enable-faults": "true"}).up(), round_trip)
