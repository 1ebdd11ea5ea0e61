"""Sends the same requests to three of our nodes and to etcd, and fails if an answer differs in an unknown way."""

from __future__ import annotations

import argparse
import contextlib
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import probes
import random_requests
import servers
import sizes
import users
from client import Client, Failure
from pair import Pair

Part = Callable[[Pair], None]


def parts(rounds: int) -> dict[str, Part]:
    return {
        "random": lambda pair: random_requests.run(pair, rounds),
        "users": lambda pair: users.run(pair, rounds),
        "known": probes.run,
        "large-transactions": sizes.large_transactions,
        "large-requests": sizes.large_requests,
        "large-answers": sizes.large_answers,
        "large-lease": sizes.large_lease,
        "many-watches": sizes.many_watches,
        "many-keys": sizes.many_keys,
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="folder of kv-server")
    parser.add_argument("etcd", type=Path, help="the program etcd 3.5.1")
    parser.add_argument("--seed", type=int, default=int(time.time()), help="default: the time")
    parser.add_argument("--rounds", type=int, default=10, help="length of the random parts (default: 10)")
    parser.add_argument("--parts", nargs="+", choices=list(parts(0)), default=list(parts(0)), help="default: all")
    options = parser.parse_args()

    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kv-differential-")))
        cluster = stack.enter_context(contextlib.closing(servers.Cluster(folder)))
        for node in servers.NODES:
            cluster.start(node, options.programs)
        etcd = stack.enter_context(servers.etcd(options.etcd, folder))
        cluster.wait_until_ready()
        failed = []
        for name in options.parts:
            try:
                if not _passes(name, parts(options.rounds)[name], cluster, etcd, options.seed):
                    failed.append(name)
            except Failure as failure:
                print(f"the stores do not serve after {name}: {failure}")
                print("\n".join(cluster.log_tail(node) for node in servers.NODES))
                failed.append(name)
                break
    if failed:
        print(f"FAILED: {', '.join(failed)}. To repeat it, add --seed {options.seed} --rounds {options.rounds}")
    return 1 if failed else 0


def _passes(name: str, part: Part, cluster: servers.Cluster, etcd: Client, seed: int) -> bool:
    """Runs a part, prints its differences, and leaves the stores ready for the next one."""
    begun = time.monotonic()
    pair = Pair(list(cluster.clients.values()), etcd, seed)
    try:
        part(pair)
    except Failure as failure:
        pair.found.append(f"stopped after request {pair.compared}: {failure}")
    seconds = time.monotonic() - begun
    print(f"{name}: {pair.compared} comparisons in {seconds:.1f} s, {len(pair.found)} differences (seed {seed})")
    for difference in pair.found:
        print(f"  {difference}")
    sys.stdout.flush()
    cluster.check()
    pair.reset()
    return not pair.found


if __name__ == "__main__":
    sys.exit(main())
