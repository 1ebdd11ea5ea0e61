"""Measures the lag at etcd's full write rate, the follower's memory while it is far behind, and the pause of a switch.

Each part has three new members of etcd and three new nodes, all on this machine, without TLS.
"""

from __future__ import annotations

import argparse
import bisect
import contextlib
import itertools
import os
import re
import statistics
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from etcd.client import Refusal
from etcd.load import Worker
from rig import Rig, Settings, eventually, tools

from .connection import fill
from .sides import CONDITION_FAILED, Etcd, Ours

MIB = 1 << 20
# Time in seconds between two samples.
INTERVAL = 0.05


@contextlib.contextmanager
def both_sides(options: argparse.Namespace) -> Iterator[tuple[Etcd, Ours]]:
    with Rig(Settings(options.programs.resolve())) as rig:
        yield Etcd(rig, 3).up(), Ours(rig, key_file=rig.keygen()).up()


def applied(ours: Ours) -> int:
    """Returns the revision of the node that is furthest behind."""
    answers = [node.ask("Range", {"key": b"\0", "serializable": True}) for node in ours.roots]
    return min(0 if isinstance(answer, Refusal) else int(answer.header.revision) for answer in answers)


def catch_up(etcd: Etcd, ours: Ours) -> None:
    revision = etcd.revision()
    while (reached := applied(ours)) < revision:
        eventually("the follower makes progress", lambda: applied(ours) > reached, pause_max=INTERVAL)


def measure_lag(options: argparse.Namespace) -> None:
    with both_sides(options) as (etcd, ours):
        ours.must("start", etcd.urls())
        leader = etcd.roots[etcd.leader() - 1]
        # etcd's own heaviest load: 1,000 clients put new keys of 256 bytes with values of 1 KiB, up to 15,000 a second.
        load = etcd.rig.start("load", tools.etcdctl(), f"--endpoints={etcd.urls()}", "check", "perf", "--load=xl")
        times: list[float] = []
        revisions: list[int] = []
        lags: list[float] = []
        try:
            eventually("the load begins", lambda: etcd.revision() > 100)
            while not times or times[-1] - times[0] < options.seconds:
                times.append(time.monotonic())
                revisions.append(leader.must("Range", {"key": b"\0", "serializable": True}).header.revision)
                # etcd had nothing that the follower lacks at the last sample that the follower has reached.
                reached = max(bisect.bisect_right(revisions, applied(ours)) - 1, 0)
                lags.append(time.monotonic() - times[reached])
                time.sleep(INTERVAL)
        finally:
            load.kill()
        stopped = time.monotonic()
        catch_up(etcd, ours)
        rate = (revisions[-1] - revisions[0]) / (times[-1] - times[0])
        print(f"lag of the slowest node, while etcd takes {rate:.0f} writes/s for {options.seconds} s:")
        print(f"  median {statistics.median(lags):.2f} s, most {max(lags):.2f} s, at the end {lags[-1]:.2f} s")
        print(f"  caught up {time.monotonic() - stopped:.2f} s after the last write")


@contextlib.contextmanager
def memory_report(ours: Ours, title: str) -> Iterator[None]:
    """Prints the memory of the largest node, without the pages of files."""

    def largest() -> int:
        statuses = [Path(f"/proc/{process.pid}/status").read_text() for process in ours.processes.values()]
        return max(int(re.findall(r"RssAnon:\s+(\d+)", status)[0]) for status in statuses) >> 10

    samples = [largest()]
    done = threading.Event()

    def sample() -> None:
        while not done.wait(INTERVAL):
            samples.append(largest())

    thread = threading.Thread(target=sample, daemon=True)
    thread.start()
    begun = time.monotonic()
    yield
    done.set()
    thread.join()
    print(f"  {title}: {samples[0]} MiB before, at most {max(samples)} MiB ({time.monotonic() - begun:.1f} s)")


def overwrite(etcd: Etcd, mib: int) -> None:
    """Rewrites the same 16 keys, in revisions of 64 KiB."""
    for _ in range(mib * 16):
        puts = [{"request_put": {"key": b"%d" % key, "value": os.urandom(4096)}} for key in range(16)]
        etcd.insist("Txn", {"success": puts})


def measure_memory(options: argparse.Namespace) -> None:
    print(f"memory of the largest node, for {options.backlog} MiB of changes:")
    # Caches grow with the changes, whether the follower is behind or not. So each case has new nodes.
    with both_sides(options) as (etcd, ours):
        ours.must("start", etcd.urls())
        with memory_report(ours, "never more than 8 MiB behind"):
            for _ in range(options.backlog // 8):
                overwrite(etcd, 8)
                catch_up(etcd, ours)
    with both_sides(options) as (etcd, ours):
        ours.must("start", etcd.urls())
        with ours.paused():
            overwrite(etcd, options.backlog)
        with memory_report(ours, "behind by all of them"):
            catch_up(etcd, ours)


class Writer(Worker):
    """Writes at one member until that refuses, and then at the next."""

    def __init__(self, etcd: Etcd, ours: Ours) -> None:
        super().__init__([*etcd.roots, *ours.roots])
        self.times: list[float] = []
        self._member = next(self._nodes)

    def step(self) -> None:
        if isinstance(self._member.ask("Put", {"key": b"writer"}), Refusal):
            self._member = next(self._nodes)
        else:
            self.times.append(time.monotonic())


def measure_switch(options: argparse.Namespace) -> None:
    with both_sides(options) as (etcd, ours):
        fill(etcd.roots, b"key/", options.keys, options.value_size)
        etcd.insist("Compact", {"revision": etcd.revision()})
        begun = time.monotonic()
        ours.must("start", etcd.urls())
        print(f"switch with {options.keys} keys of {options.value_size} bytes:")
        print(f"  check and first copy {time.monotonic() - begun:.2f} s")
        writer = Writer(etcd, ours)
        writer.start(ours.rig)
        eventually("etcd takes writes", lambda: len(writer.times) > 10)

        ours.must("switch", code=CONDITION_FAILED)
        ready = time.monotonic()
        etcd.kill()
        stopping = time.monotonic() - ready
        ours.must("switch", "--source-stopped")
        eventually("our side takes writes", lambda: writer.times[-1] > ready)
        writer.stop()
        pause = max(later - earlier for earlier, later in itertools.pairwise(writer.times))
        print(f"  writers pause for {pause - stopping:.2f} s, and {stopping:.2f} s more while etcd is killed")


PARTS = {"lag": measure_lag, "memory": measure_memory, "switch": measure_switch}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path)
    parser.add_argument("--only", choices=PARTS)
    parser.add_argument("--seconds", type=int, default=15, choices=range(1, 56), metavar="1..55", help="time of load")
    parser.add_argument("--backlog", type=int, default=256, help="MiB by which the follower is behind")
    parser.add_argument("--keys", type=int, default=100_000, help="number of keys in the switch")
    parser.add_argument("--value-size", type=int, default=256, help="bytes of their values")
    arguments = parser.parse_args()
    for name, measure in PARTS.items():
        if arguments.only in (None, name):
            measure(arguments)
