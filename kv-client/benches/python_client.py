#!/usr/bin/env python3
"""Compares the Python client with aetcd: python_client.py KV_SERVER ETCD [--rounds N] [--seconds S] [--loads WORD..]

Starts three nodes of each store on 127.0.0.1, and alternates the two clients. Prints the median rates, their ratio, and
the CPU time of the client for each operation. Needs the packages `aetcd` and `kv-client`.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import itertools
import json
import os
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Awaitable, Iterator
from pathlib import Path
from typing import Any, Callable, NamedTuple, Protocol

import aetcd  # type: ignore[import-untyped, import-not-found, unused-ignore]
from kv_client import AsyncClient, flows

VALUE = os.urandom(256)
LARGE_VALUE = os.urandom(512 << 10)
START_TIME = 30  # seconds


class Store(Protocol):
    async def put(self, key: bytes, value: bytes) -> None: ...

    async def get(self, key: bytes) -> None: ...

    async def count_listed(self, prefix: bytes) -> int: ...

    async def txn(self, keys: list[bytes]) -> None: ...

    async def watch(self, keys: list[bytes]) -> None:
        """Puts the keys under `watch/`, and reads these changes from a new watch."""

    async def lock(self, name: bytes) -> None: ...


class Ours:
    def __init__(self, client: AsyncClient) -> None:
        self.client = client
        self._flow_ids = itertools.count()

    async def put(self, key: bytes, value: bytes) -> None:
        await self.client.put(key, value)

    async def get(self, key: bytes) -> None:
        await self.client.get(key)

    async def count_listed(self, prefix: bytes) -> int:
        return len([(entry.key, entry.value) async for entry in await self.client.list(prefix)])

    async def txn(self, keys: list[bytes]) -> None:
        await self.client.txn(put=dict.fromkeys(keys, VALUE))

    async def watch(self, keys: list[bytes]) -> None:
        changes = await self.client.watch(b"watch/")
        await self.txn(keys)
        for _ in keys:
            await changes.__anext__()

    async def lock(self, name: bytes) -> None:
        async with await self.client.lock(name):
            pass

    async def flow(self, steps: int) -> None:
        await flows.Flows(self.client).run("steps/1", f"flow-{next(self._flow_ids)}", steps)


async def run_steps(flow: flows.Flow, steps: int) -> None:
    for step in range(steps):
        await flow.step(f"step-{step}", lambda _: asyncio.sleep(0))


class Theirs:
    def __init__(self, client: Any) -> None:
        self.client = client

    async def put(self, key: bytes, value: bytes) -> None:
        await self.client.put(key, value)

    async def get(self, key: bytes) -> None:
        await self.client.get(key)

    async def count_listed(self, prefix: bytes) -> int:
        return len([(entry.key, entry.value) for entry in await self.client.get_prefix(prefix)])

    async def txn(self, keys: list[bytes]) -> None:
        await self.client.transaction([], [self.client.transactions.put(key, VALUE) for key in keys], [])

    async def watch(self, keys: list[bytes]) -> None:
        watch = await self.client.watch_prefix(b"watch/")
        await self.txn(keys)
        changes = watch.__aiter__()
        for _ in keys:
            await changes.__anext__()
        await watch.cancel()

    async def lock(self, name: bytes) -> None:
        async with self.client.lock(name):
            pass


class Load(NamedTuple):
    name: str
    callers: int
    operation: Callable[[Any, int], Awaitable[object]]
    """Takes the store and the number of the caller."""
    has_peer: bool = True


def keys(prefix: bytes, count: int, first: int = 0) -> list[bytes]:
    return [prefix + b"%05d" % number for number in range(first, first + count)]


LOADS = [
    Load("put", 1, lambda store, caller: store.put(b"put/%d" % caller, VALUE)),
    Load("get", 1, lambda store, caller: store.get(b"list/%05d" % caller)),
    Load("put", 64, lambda store, caller: store.put(b"put/%d" % caller, VALUE)),
    Load("get", 64, lambda store, caller: store.get(b"list/%05d" % caller)),
    Load("list of 10,000 keys", 1, lambda store, _: store.count_listed(b"list/")),
    Load("list of 10 keys", 1, lambda store, _: store.count_listed(b"list/0000")),
    Load("put of 512 KiB", 1, lambda store, _: store.put(b"large", LARGE_VALUE)),
    Load("get of 512 KiB", 1, lambda store, _: store.get(b"large")),
    Load("transaction of 2 puts", 1, lambda store, _: store.txn(keys(b"txn/", 2))),
    Load("transaction of 100 puts", 1, lambda store, _: store.txn(keys(b"txn/", 100))),
    Load("watch of 1 change", 1, lambda store, _: store.watch(keys(b"watch/", 1))),
    Load("watch of 100 changes", 1, lambda store, _: store.watch(keys(b"watch/", 100))),
    Load("lock", 1, lambda store, caller: store.lock(b"lock/%d" % caller)),
    Load("lock of its own", 64, lambda store, caller: store.lock(b"lock/%d" % caller)),
    Load("flow of 1 step", 1, lambda store, _: store.flow(1), has_peer=False),
    Load("flow of 20 steps", 1, lambda store, _: store.flow(20), has_peer=False),
]


class Sample(NamedTuple):
    rate: float
    cpu_us: float


async def measure(load: Load, store: Store, seconds: float) -> Sample:
    async def repeat(caller: int) -> int:
        count = 0
        while not count or time.monotonic() < begun + seconds:
            await load.operation(store, caller)
            count += 1
        return count

    begun, cpu_before = time.monotonic(), time.process_time()
    count = sum(await asyncio.gather(*map(repeat, range(load.callers))))
    return Sample(count / (time.monotonic() - begun), (time.process_time() - cpu_before) * 1e6 / count)


async def compare(load: Load, ours: Store, theirs: Store, rounds: int, seconds: float) -> str:
    """Returns a row of the table."""
    samples: dict[Store, list[Sample]] = {ours: [], theirs: []} if load.has_peer else {ours: []}
    for _ in range(rounds):
        for store, taken in samples.items():
            taken.append(await measure(load, store, seconds))
    rates = [statistics.median(sample.rate for sample in taken) for taken in samples.values()]
    cpu = [statistics.median(sample.cpu_us for sample in taken) for taken in samples.values()]
    peer = [f"{rates[1]:,.0f}", f"{rates[0] / rates[1]:.2f}", f"{cpu[1]:,.0f}"] if load.has_peer else ["", "", ""]
    cells = [load.name, str(load.callers), f"{rates[0]:,.0f}", peer[0], peer[1], f"{cpu[0]:,.0f}", peer[2]]
    return f"| {' | '.join(cells)} |"


async def fill(store: Store) -> None:
    for first in range(0, 10_000, 100):
        await store.txn(keys(b"list/", 100, first))
    await store.put(b"large", LARGE_VALUE)
    assert await store.count_listed(b"list/") == 10_000


async def etcd_leader(ports: list[int]) -> int:
    """Returns the port of the leader. Our client finds its leader by itself, and aetcd does not."""
    deadline = time.monotonic() + START_TIME
    while time.monotonic() < deadline:
        with contextlib.suppress(aetcd.ClientError):
            async with aetcd.Client("127.0.0.1", ports[0]) as client:
                if leader := (await client.status()).leader:
                    return int(leader.client_urls[0].rpartition(":")[2])
        await asyncio.sleep(0.2)
    raise TimeoutError("etcd has no leader")


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [it.getsockname()[1] for it in sockets]


@contextlib.contextmanager
def running(*command: object) -> Iterator[None]:
    with subprocess.Popen([str(word) for word in command], stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def etcd_config(folder: Path, number: int, client_port: int, peer_ports: list[int]) -> Path:
    peers = [f"http://127.0.0.1:{port}" for port in peer_ports]
    settings = {
        "name": f"n{number}",
        "data-dir": str(folder / f"etcd{number}"),
        "listen-client-urls": f"http://127.0.0.1:{client_port}",
        "advertise-client-urls": f"http://127.0.0.1:{client_port}",
        "listen-peer-urls": peers[number],
        "initial-advertise-peer-urls": peers[number],
        "initial-cluster": ",".join(f"n{other}={url}" for other, url in enumerate(peers)),
    }
    path = folder / f"etcd{number}.json"
    path.write_text(json.dumps(settings))
    return path


async def main(arguments: argparse.Namespace) -> None:
    ports = free_ports(9)
    endpoints = [f"127.0.0.1:{port}" for port in ports[:3]]
    members = ",".join(f"{number}={endpoint}" for number, endpoint in enumerate(endpoints, 1))
    async with contextlib.AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        for number in range(3):
            node = ["--id", number + 1, "--members", members, "--data", folder / f"kv{number}"]
            stack.enter_context(running(arguments.kv_server, "run", *node))
            config = etcd_config(folder, number, ports[3 + number], ports[6:])
            stack.enter_context(running(arguments.etcd, "--config-file", config))

        ours = Ours(await stack.enter_async_context(AsyncClient(endpoints, timeout=START_TIME, config="/dev/null")))
        theirs = Theirs(await stack.enter_async_context(aetcd.Client("127.0.0.1", await etcd_leader(ports[3:6]))))
        await fill(ours)
        await fill(theirs)

        print("| load | callers | per second | aetcd | ratio | CPU, µs | aetcd's CPU, µs |")
        print("| --- | ---: | ---: | ---: | ---: | ---: | ---: |")
        for load in LOADS:
            if not arguments.loads or any(word in load.name for word in arguments.loads):
                worker = flows.Flows(ours.client).serve({"steps/1": run_steps})
                async with contextlib.AsyncExitStack() if load.has_peer else worker:
                    print(await compare(load, ours, theirs, arguments.rounds, arguments.seconds), flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kv_server", type=Path)
    parser.add_argument("etcd", type=Path)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1.0, help="of each load in each round")
    parser.add_argument("--loads", nargs="*", help="only those with one of these words in their name")
    asyncio.run(main(parser.parse_args()))
