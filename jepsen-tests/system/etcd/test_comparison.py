"""Sends the same requests to three of our nodes and to etcd, and fails if an answer differs in an unknown way."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest
from rig import Cluster, Etcd, Failure

from . import probes, random_requests, sizes, users
from .client import connect
from .pair import Pair

Part = Callable[[Pair], None]
SIZES = [
    sizes.large_transactions,
    sizes.large_requests,
    sizes.large_answers,
    sizes.large_lease,
    sizes.many_watches,
    sizes.many_keys,
]


def compare(cluster: Cluster, *parts: Part) -> None:
    """Runs the parts in turn. After each, the stores must still serve, and are emptied and compacted."""
    rig = cluster.rig
    (etcd,) = connect(Etcd(rig, options={"unsafe-no-fsync": "true"}).up())
    nodes = connect(cluster)
    for part in parts:
        pair = Pair(nodes, etcd, rig.seed)
        try:
            part(pair)
        except Failure as failure:
            pair.found.append(f"stopped after request {pair.compared}: {failure}")
        rig.say(f"{pair.compared} comparisons")
        if pair.found:
            raise Failure("\n".join([f"{len(pair.found)} differences with --seed {rig.seed}:", *pair.found]))

        cluster.check()
        pair.reset()


@pytest.mark.gate
def test_one_round(cluster: Cluster) -> None:
    compare(cluster, partial(random_requests.run, rounds=1), partial(users.run, rounds=1))


def test_random_requests(cluster: Cluster, pytestconfig: pytest.Config) -> None:
    compare(cluster, partial(random_requests.run, rounds=pytestconfig.option.rounds))


def test_random_users(cluster: Cluster, pytestconfig: pytest.Config) -> None:
    compare(cluster, Pair.reset, partial(users.run, rounds=pytestconfig.option.rounds))


def test_known_differences(cluster: Cluster) -> None:
    compare(cluster, Pair.reset, probes.run)


@pytest.mark.parametrize("part", SIZES)
def test_sizes(cluster: Cluster, part: Part) -> None:
    compare(cluster, Pair.reset, part)
