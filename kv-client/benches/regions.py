#!/usr/bin/env python3
"""Measures a cluster whose members stand far apart: regions.py PROGRAMS ROUND_TRIP_MS..

Starts three nodes on 127.0.0.1, with default settings, and lets each of them delay what it sends to the others. Prints
the median time of a put, and how long it takes until a new leader serves after the old one was suspended, five times.
PROGRAMS is the folder of `kv-server` and `kv-client`.
"""

import asyncio
import contextlib
import json
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "python"))
from kv_client.rpc.peer import Peer  # noqa: E402


def free_ports(count):
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) for _ in range(count)]
        for it in sockets:
            it.bind(("127.0.0.1", 0))
        return [it.getsockname()[1] for it in sockets]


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


def measure(programs, round_trip_ms, folder):
    ports = free_ports(3)
    members = ",".join(f"{id}=127.0.0.1:{port}" for id, port in enumerate(ports, 1))
    endpoints = ",".join(f"127.0.0.1:{port}" for port in ports)
    nodes = {}

    def client(*arguments):
        command = [f"{programs}/kv-client", "--endpoints", endpoints, "--output", "json", *arguments]
        return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)

    def is_served():
        return client("wait", "--ready", "--timeout", "20s").returncode == 0

    try:
        for id in range(1, 4):
            command = [f"{programs}/kv-server", "run", "--id", str(id), "--members", members, "--enable-faults"]
            with open(f"{folder}/{id}.log", "w") as log:
                nodes[id] = subprocess.Popen([*command, "--data", f"{folder}/{id}"], stderr=log)
        assert is_served(), "no cluster"
        for port in ports:
            asyncio.run(delay(port, [other for other in ports if other != port], round_trip_ms))
        report = json.loads(client("bench", "--seconds", "5").stdout)
        times = []
        for _ in range(5):
            leader = json.loads(client("status").stdout)["leader"]
            nodes[leader].send_signal(signal.SIGSTOP)
            begin = time.monotonic()
            served = is_served()
            times.append(f"{time.monotonic() - begin:.1f} s" if served else "none in 20 s")
            nodes[leader].send_signal(signal.SIGCONT)
            if not served:
                break
            time.sleep(3)
        put_ms = report["put_latency_us"]["p50"] / 1000
        print(f"round trip {round_trip_ms} ms: put {put_ms:.0f} ms, new leader: {', '.join(times)}", flush=True)
    finally:
        for node in nodes.values():
            node.kill()
            node.wait()


for round_trip in map(int, sys.argv[2:]):
    with tempfile.TemporaryDirectory() as scratch:
        measure(sys.argv[1], round_trip, scratch)
