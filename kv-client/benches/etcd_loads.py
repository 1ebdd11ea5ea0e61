#!/usr/bin/env python3
"""Runs the loads of etcd's `benchmark` against three nodes of this store and three of etcd, and compares their CPU time.

Prints the medians of alternating rounds in Markdown. Each round has new clusters. Linux only.
"""

from __future__ import annotations

import argparse
import sys
import time
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from statistics import median

TOP = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(TOP / "jepsen-tests/system"))
from rig import Cluster, Etcd, Failure, Rig, Settings, eventually
from rig.nodes import Nodes


@dataclass(frozen=True)
class Load:
    name: str
    # Arguments of `benchmark`, in which `{count}` stands for the number of requests.
    arguments: str
    count: int


@dataclass(frozen=True)
class Result:
    # Of all three nodes, for one request.
    cpu_us: float
    # Share of that time which the busiest thread has taken.
    busiest_share: float
    rate: float


PUT = "put --key-space-size 10000 --val-size 256 --total {count}"
GET = "range k --total {count}"
LIST = "--clients 4 range --prefix --total {count}"
MANY = "--clients 1000 --conns 100"
# It also writes the 50,000 keys that the lists read.
TRANSACTIONS = Load(
    "transactions of 100",
    "--clients 8 txn-put --txn-ops 100 --key-space-size 50000 --val-size 1024 --total {count}",
    500,
)
LOADS = [
    Load("puts, 1 caller", PUT, 600),
    Load("puts, 64 callers", f"--clients 64 {PUT}", 10_000),
    Load("puts, 1,000 callers", f"{MANY} {PUT}", 12_000),
    Load("200 puts a second", f"--clients 4 {PUT} --rate 200", 400),
    Load("gets, 1 caller", GET, 1_500),
    Load("gets, 64 callers", f"--clients 64 {GET}", 20_000),
    Load("gets, 1,000 callers", f"{MANY} {GET}", 25_000),
    Load("lease renewals, 64 callers", "--clients 64 lease-keepalive --total {count}", 10_000),
    TRANSACTIONS,
    Load("lists of keys only", f"{LIST} --keys-only", 40),
    Load("whole lists", LIST, 8),
    Load("streamed lists", f"{LIST} --stream", 8),
]

Round = dict[Load, Result]
Starter = Callable[[Rig], Nodes]


class EtcdWithoutCtl(Etcd):
    def wait_until_ready(self) -> None:
        def is_healthy() -> bool:
            self.check()
            try:
                with urllib.request.urlopen(f"{self.url(1)}/health", timeout=5):
                    return True
            except OSError:
                return False

        eventually("etcd is healthy", is_healthy)


def thread_times_ns(nodes: Nodes) -> dict[Path, int]:
    times = {}
    for process in nodes.processes.values():
        for file in Path(f"/proc/{process.pid}/task").glob("*/schedstat"):
            try:
                times[file] = int(file.read_text().split()[0])
            except OSError:
                # The thread has just ended.
                continue
    return times


def cpu_time_ns(nodes: Nodes) -> int:
    # Linux has a clock for each process, which includes the threads that have ended. This is `clock_getcpuclockid`.
    return sum(time.clock_gettime_ns(~process.pid << 3 | 2) for process in nodes.processes.values())


def measure(nodes: Nodes, benchmark: Path, load: Load) -> Result:
    arguments = load.arguments.format(count=load.count).split()
    threads_before, cpu_before, begun = thread_times_ns(nodes), cpu_time_ns(nodes), time.monotonic()
    ended = nodes.rig.run(benchmark, "--endpoints", ",".join(nodes.http.values()), *arguments)
    seconds, cpu_ns = time.monotonic() - begun, cpu_time_ns(nodes) - cpu_before
    busiest_ns = max(after - threads_before.get(file, 0) for file, after in thread_times_ns(nodes).items())
    # `benchmark` succeeds also if its requests fail.
    if errors := ended.output.partition("Error distribution:")[2]:
        raise Failure(f"{load.name} at {nodes.name}: {errors}")
    return Result(cpu_ns / 1000 / load.count, busiest_ns / cpu_ns, load.count / seconds)


def run_round(programs: Path, start: Starter, benchmark: Path, loads: list[Load]) -> Round:
    # The temporary directory may be in memory, where a sync costs nothing.
    with Rig(Settings(programs), parent=Path.cwd()) as rig:
        nodes = start(rig).up()
        return {load: measure(nodes, benchmark, load) for load in loads}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kv_server", type=Path, help="with kv-client in the same directory")
    parser.add_argument("etcd", type=Path)
    parser.add_argument("--benchmark", type=Path, metavar="PROGRAM", help="by default in the directory of etcd")
    parser.add_argument("--baseline", type=Path, action="append", default=[], metavar="KV_SERVER")
    parser.add_argument("--loads", nargs="+", default=[""], metavar="WORD", help="only loads with one of these words")
    parser.add_argument("--threads", type=int, metavar="N", help="number of our workers")
    parser.add_argument("--rounds", type=int, default=7, metavar="N")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    options.loads = [load for load in LOADS if any(word in load.name for word in options.loads)]
    if not options.loads:
        parser.error(f"the loads are: {'; '.join(load.name for load in LOADS)}")
    if TRANSACTIONS not in options.loads and any("lists" in load.name for load in options.loads):
        options.loads = [load for load in LOADS if load in options.loads or load == TRANSACTIONS]
    return options


def print_table(loads: list[Load], ours: list[Round], etcd: list[Round]) -> None:
    print("| load | CPU time, µs | share of etcd's | rate, multiple of etcd's | busiest thread's share |")
    print("| --- | ---: | ---: | ---: | ---: |")
    for load in loads:
        pairs = [(own[load], other[load]) for own, other in zip(ours, etcd)]
        shares = [own.cpu_us / other.cpu_us for own, other in pairs]
        print(
            f"| {load.name} | {median(own.cpu_us for own, _ in pairs):,.0f} "
            f"| {median(shares):.2f} ({min(shares):.2f} to {max(shares):.2f}) "
            f"| {median(own.rate / other.rate for own, other in pairs):.1f} "
            f"| {median(own.busiest_share for own, _ in pairs):.2f} |"
        )


def main() -> None:
    options = parse_arguments()
    etcd = options.etcd.resolve()
    benchmark = (options.benchmark or etcd.with_name("benchmark")).resolve()
    servers: list[Path] = [server.resolve() for server in [options.kv_server, *options.baseline]]

    def start_ours(rig: Rig) -> Nodes:
        return Cluster(rig, options={"threads": options.threads})

    def start_etcd(rig: Rig) -> Nodes:
        return EtcdWithoutCtl(rig, 3, program=etcd)

    turns: list[tuple[Path, Starter]] = [(etcd, start_etcd), *((server, start_ours) for server in servers)]
    rounds: dict[Path, list[Round]] = {program: [] for program, _ in turns}
    for _ in range(options.rounds):
        for program, start in turns:
            rounds[program].append(run_round(program.parent, start, benchmark, options.loads))
        # A machine that gets faster or slower must favour none.
        turns.reverse()

    for server in servers:
        print(f"\n{server}:\n")
        print_table(options.loads, rounds[server], rounds[etcd])


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(str(failure))
