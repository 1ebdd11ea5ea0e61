#!/usr/bin/env python3
"""Times the features that the other benchmarks leave out, at a small size and at a hundred times that, beside etcd.

Prints the medians of alternating rounds in Markdown. Needs the Python client, and etcdctl and etcdutl beside etcd. Linux only.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import itertools
import json
import random
import resource
import ssl
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from statistics import median

from kv_client import AsyncClient, flows

TOP = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(TOP / "jepsen-tests/system"))
from etcd_loads import cpu_time_ns
from rig import Certificates, Cluster, Etcd, Failure, Rig, Settings, flags
from rig.nodes import Nodes

SCALES = (1, 100)
# Numbers of keys and bytes at the scale 1.
KEY_COUNT = 1_000
VALUE_SIZE = 1_000
LISTED_VALUE_SIZE = 200
TRANSACTION_SIZE = 100
# An action is repeated until it has taken this long.
SECONDS_MIN = 0.3
POLL_SECONDS = 0.005
PASSWORD = "of-a-benchmark"


@dataclass(frozen=True)
class Case:
    name: str
    action: Callable[[], object]
    # False if a repeat would do other work.
    is_repeatable: bool = True


@dataclass(frozen=True)
class Result:
    ms: float
    # Of the nodes, and of the commands that the action runs.
    cpu_ms: float


def text(size: int, seed: int) -> str:
    """Returns a value that compresses about as well as settings do."""
    generator = random.Random(seed)
    words = (generator.choice(("host=", "port=", "enabled=true ", "région ")) + f"{generator.getrandbits(20):x} " for _ in range(size // 8))
    return "".join(words).encode()[:size].decode(errors="ignore")


def pairs(prefix: str, count: int) -> list[tuple[str, str]]:
    return [(f"{prefix}{index % 97}/service-{index}", text(LISTED_VALUE_SIZE, index)) for index in range(count)]


def encoded(**fields: str) -> dict[str, str]:
    return {name: base64.b64encode(value.encode()).decode() for name, value in fields.items()}


class Http:
    """One connection."""

    def __init__(self, address: str, tls: ssl.SSLContext | None = None) -> None:
        self.connection = HTTPSConnection(address, context=tls) if tls else HTTPConnection(address)
        self.headers: dict[str, str] = {}

    def request(self, method: str, path: str, body: bytes | None = None) -> bytes:
        self.connection.request(method, path, body, self.headers)
        answer = self.connection.getresponse()
        content = answer.read()
        if answer.status != 200:
            raise Failure(f"{method} {path}: {answer.status} {content[:200]!r}")
        return content

    def call(self, method: str, request: object) -> bytes:
        return self.request("POST", f"/v3/{method}", json.dumps(request).encode())

    def close(self) -> None:
        self.connection.close()


def leader_of(nodes: Nodes, tls: ssl.SSLContext | None = None) -> int:
    """Both stores are called at their leader, since a follower costs another hop."""
    for node, address in nodes.http.items():
        with closing(Http(address, tls)) as http:
            status = json.loads(http.call("maintenance/status", {}))
        if status.get("leader") == status["header"]["member_id"]:
            return node
    raise Failure(f"{nodes.name} has no leader")


def json_cases(http: Http, scale: int) -> Iterator[Case]:
    put = encoded(key="json", value=text(VALUE_SIZE * scale, 1))
    yield Case("etcd's JSON: put of 1 kB", lambda: http.call("kv/put", put))
    yield Case("etcd's JSON: get of 1 kB", lambda: http.call("kv/range", encoded(key="json")))

    puts = [{"request_put": encoded(key=key, value=value)} for key, value in pairs("list/", KEY_COUNT * scale)]
    batches = [{"success": puts[start : start + TRANSACTION_SIZE]} for start in range(0, len(puts), TRANSACTION_SIZE)]
    yield Case("etcd's JSON: 1,000 new keys in transactions", lambda: [http.call("kv/txn", it) for it in batches], False)
    yield Case("etcd's JSON: list of 1,000 keys", lambda: http.call("kv/range", encoded(key="list/", range_end="list0")))


def lock_cases(address: str, scale: int) -> Iterator[Case]:
    def hold(_: int) -> None:
        with closing(Http(address)) as http:
            lease = json.loads(http.call("lease/grant", {"TTL": 60}))["ID"]
            held = json.loads(http.call("lock/lock", encoded(name="lock") | {"lease": lease}))
            http.call("lock/unlock", {"key": held["key"]})
            http.call("lease/revoke", {"ID": lease})

    with ThreadPoolExecutor(scale) as callers:
        yield Case("etcd's JSON: a lock for 1 caller", lambda: list(callers.map(hold, range(scale))))


def command_cases(nodes: Nodes, leader: int, scale: int) -> Iterator[Case]:
    run: Callable[..., object] = partial(nodes.ctl, node=leader) if isinstance(nodes, Etcd) else ours(nodes).kv
    listing = ("get", "--prefix") if isinstance(nodes, Etcd) else ("list", "--values")
    value = text(VALUE_SIZE * scale, 2)
    yield Case("command: put of 1 kB", lambda: run("put", "command", value))
    yield Case("command: get of 1 kB", lambda: run("get", "command"))
    yield Case("command: list of 1,000 keys", lambda: run(*listing, "list/"))
    with ThreadPoolExecutor(scale) as callers:
        yield Case(
            "command: a lock for 1 caller",
            lambda: list(callers.map(lambda _: run("lock", "job", "--", "true"), range(scale))),
        )

    snapshot = nodes.rig.folder / "snapshot"
    yield Case("command: snapshot of 1,000 keys", lambda: run("snapshot", "save", snapshot), False)
    yield from restore_cases(nodes, snapshot)


def restore_cases(nodes: Nodes, snapshot: Path) -> Iterator[Case]:
    """etcd's restore copies the file, and leaves the index to the start. So the start is timed too."""
    rig = nodes.rig
    restore: Callable[[], object]
    if isinstance(nodes, Etcd):
        etcd = Etcd(rig, 1, name="restored", program=nodes.program)
        restored: Nodes = etcd
        restore = partial(etcd.unpack, snapshot, 1)
    else:
        restored = cluster = Cluster(rig, 1, name="restored")
        founder = {name: cluster.settings(1)[name] for name in ("id", "members", "data")}
        restore = partial(rig.run, rig.kv_server, "restore", snapshot, *flags(founder))
    yield Case("command: restore of 1,000 keys", restore, False)

    def serves() -> bool:
        with suppress(OSError, Failure), closing(Http(restored.http[1])) as http:
            return b"kvs" in http.call("kv/range", encoded(key="command"))
        return False

    def start() -> None:
        restored.start()
        while not serves():
            restored.check()
            time.sleep(POLL_SECONDS)
        # The CPU time of a process is known when it has ended.
        restored.kill()

    yield Case("the start after it, until a get", start, False)


def ours(nodes: Nodes) -> Cluster:
    assert isinstance(nodes, Cluster)
    return nodes


async def run_steps(flow: flows.Flow, count: int) -> None:
    for step in range(count):
        await flow.step(f"step-{step}", lambda _: asyncio.sleep(0))


def own_cases(cluster: Cluster, http: Http, scale: int) -> Iterator[Case]:
    """Yields the cases that etcd lacks."""
    value = text(VALUE_SIZE * scale, 3).encode()
    yield Case("plain HTTP: put of 1 kB", lambda: http.request("PUT", "/kv/plain", value))
    yield Case("plain HTTP: get of 1 kB", lambda: http.request("GET", "/kv/plain"))
    yield Case("plain HTTP: list of 1,000 keys", lambda: http.request("GET", "/kv/?prefix=list/"))

    file = cluster.rig.folder / "keys.json"
    file.write_text(json.dumps(dict(pairs("imported/", KEY_COUNT * scale))))
    yield Case("command: import of 1,000 keys", lambda: cluster.kv("import", file), False)
    yield Case("command: export of 1,000 keys", lambda: cluster.kv("export", "imported/"))

    ids = itertools.count()

    async def run_flow() -> None:
        async with AsyncClient(cluster.endpoints, config="/dev/null") as kv, flows.Flows(kv).serve({"steps/1": run_steps}):
            await flows.Flows(kv).run("steps/1", f"flow-{next(ids)}", scale)

    yield Case("Python: a new worker, and a flow of 1 step", lambda: asyncio.run(run_flow()))


def cases_without_tls(nodes: Nodes, scale: int) -> Iterator[Case]:
    leader = leader_of(nodes)
    address = nodes.http[leader]
    with closing(Http(address)) as http:
        yield from json_cases(http, scale)
    yield from lock_cases(address, scale)
    yield from command_cases(nodes, leader, scale)
    if isinstance(nodes, Cluster):
        with closing(Http(address)) as http:
            yield from own_cases(nodes, http, scale)


def cases_with_tls(nodes: Nodes, scale: int) -> Iterator[Case]:
    files = nodes.certificates
    assert files
    tls = ssl.create_default_context(cafile=files.authority)
    tls.load_cert_chain(files.certificate("root"), files.key("root"))
    address = nodes.http[leader_of(nodes, tls)]
    with closing(Http(address, tls)) as http:
        http.call("auth/user/add", {"name": "root", "password": PASSWORD})
        http.call("auth/role/add", {"name": "root"})
        http.call("auth/user/grant", {"user": "root", "role": "root"})
        http.call("kv/put", encoded(key="key", value=text(VALUE_SIZE, 4)))
        http.call("auth/enable", {})

    def visit() -> None:
        with closing(Http(address, tls)) as http:
            login = json.loads(http.call("auth/authenticate", {"name": "root", "password": PASSWORD}))
            http.headers["Authorization"] = login["token"]
            for _ in range(scale):
                http.call("kv/range", encoded(key="key"))

    yield Case("TLS: a handshake, a login and 1 get", visit)


def measure(nodes: Nodes, case: Case) -> Result:
    def cpu_ms() -> float:
        commands = resource.getrusage(resource.RUSAGE_CHILDREN)
        return cpu_time_ns(nodes) / 1e6 + (commands.ru_utime + commands.ru_stime) * 1e3

    cpu_before = cpu_ms()
    begun = time.monotonic()
    count = 0
    while count == 0 or (case.is_repeatable and time.monotonic() - begun < SECONDS_MIN):
        case.action()
        count += 1
    return Result((time.monotonic() - begun) * 1e3 / count, (cpu_ms() - cpu_before) / count)


def run_round(programs: Path, etcd: Path | None, scale: int) -> Iterator[tuple[str, Result]]:
    """Measures etcd if it is given, and otherwise this store."""
    for has_tls in (False, True):
        # The temporary directory may be in memory, where a sync costs nothing.
        with Rig(Settings(programs), parent=Path.cwd()) as rig:
            certificates = Certificates(rig, "root") if has_tls else None
            nodes: Nodes = Cluster(rig, certificates=certificates)
            if etcd:
                options = {"bcrypt-cost": None, "client-cert-auth": None}
                nodes = Etcd(rig, 3, certificates=certificates, program=etcd, options=options)
            for case in (cases_with_tls if has_tls else cases_without_tls)(nodes.up(), scale):
                yield case.name, measure(nodes, case)


def cells(own: list[Result], etcd: list[Result]) -> str:
    ms = median(result.ms for result in own)
    cpu_ms = median(result.cpu_ms for result in own)
    if not etcd:
        return f"{ms:,.1f} | {cpu_ms:,.1f}"
    time_share = ms / median(result.ms for result in etcd)
    cpu_share = cpu_ms / median(result.cpu_ms for result in etcd)
    return f"{ms:,.1f} ({time_share:.2f}) | {cpu_ms:,.1f} ({cpu_share:.2f})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kv_server", type=Path, help="with kv-client in the same directory")
    parser.add_argument("etcd", type=Path)
    parser.add_argument("--rounds", type=int, default=3, metavar="N")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")

    own: dict[tuple[str, int], list[Result]] = defaultdict(list)
    other: dict[tuple[str, int], list[Result]] = defaultdict(list)
    turns = [(own, None), (other, options.etcd.resolve())]
    for _, scale in itertools.product(range(options.rounds), SCALES):
        for results, etcd in turns:
            for name, result in run_round(options.kv_server.resolve().parent, etcd, scale):
                results[name, scale].append(result)
        turns.reverse()

    print("| action | time, ms | CPU time, ms | times 100: time, ms | CPU time, ms |")
    print("| --- | ---: | ---: | ---: | ---: |")
    for name in dict.fromkeys(name for name, _ in own):
        print(f"| {name} | {' | '.join(cells(own[name, scale], other[name, scale]) for scale in SCALES)} |")


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(str(failure))
