"""The resources that a node uses, and the rule for their growth."""

from __future__ import annotations

import contextlib
import os
import statistics
import urllib.request
from collections.abc import Sequence
from pathlib import Path

from rig import Cluster

MIB = 1 << 20
# Growth that counts as noise, besides a twentieth. The journal grows and shrinks by files of 16 MiB.
TOLERANCES = {"memory, MiB": 8, "disk, MiB": 48, "sessions": 3, "descriptors": 8}
# Highest trend of the memory in the second half of a run, in MiB per hour. Healthy nodes have shown up to 7, as their caches
# and the allocator settle, and a past leak had 14.
TREND_MAX = 10
# The log takes half an hour to reach its length, and the memory grows with it.
TREND_SECONDS_MIN = 50 * 60

Usage = dict[str, float]


def measure(cluster: Cluster, node: int) -> Usage:
    with urllib.request.urlopen(f"{cluster.url(node)}/metrics", timeout=60) as response:
        lines = response.read().decode().splitlines()
    metrics = dict(line.rsplit(" ", 1) for line in lines if line.startswith("kv_"))
    process = Path("/proc", str(cluster.processes[node].pid))
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    return {
        "memory, MiB": int(status["RssAnon"].split()[0]) / 1024,
        "disk, MiB": _size(cluster.data(node)) / MIB,
        "history, MiB": float(metrics["kv_history_bytes"]) / MIB,
        "sessions": float(metrics["kv_sessions"]),
        "descriptors": len(os.listdir(process / "fd")),
    }


def peaks(samples: Sequence[Usage], name: str, parts: int) -> list[float]:
    """Returns the highest value in each part of the run."""
    ends = [len(samples) * part // parts for part in range(parts + 1)]
    return [max(sample[name] for sample in samples[begin:end]) for begin, end in zip(ends, ends[1:])]


def growing(samples: Sequence[Usage]) -> list[str]:
    """Returns the resources whose peak in the last third of the run is above all earlier ones."""
    found = []
    for name, tolerance in TOLERANCES.items():
        *earlier, last = peaks(samples, name, 3)
        if last > max(earlier) * 1.05 + tolerance:
            found.append(f"{name}: from {max(earlier):.0f} to {last:.0f}")
    return found


def memory_trend(samples: Sequence[Usage], seconds: int) -> float:
    """Returns the slope of the memory in the second half of a run, in MiB per hour. Peaks vary too much to show a slow leak."""
    memory = [sample["memory, MiB"] for sample in samples[len(samples) // 2 :]]
    hours = [number * seconds / len(samples) / 3_600 for number in range(len(memory))]
    return statistics.linear_regression(hours, memory).slope


def _size(directory: Path) -> int:
    size = 0
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            size += path.stat().st_blocks * 512
    return size
