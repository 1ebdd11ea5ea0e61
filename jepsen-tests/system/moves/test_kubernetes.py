"""A real kube-apiserver keeps running through a move, under writes and a watch, and lists nothing again."""

from __future__ import annotations

import http.client
import itertools
import json
import re
import secrets
import signal
import ssl
import threading
import time
from collections import Counter
from dataclasses import dataclass
from typing import Any

from etcd.load import Worker
from rig import PATIENCE, Certificates, Rig, eventually, flags, tools

from .sides import CONDITION_FAILED, Etcd, Ours, Side

OBJECTS = "/api/v1/namespaces/default/configmaps"
# A watch cache is initialized by listing its resource.
LISTINGS = "apiserver_watch_cache_initializations_total"
# Counted as the HTTP status of a request that has none.
NO_ANSWER = 0


@dataclass(frozen=True)
class Recipe:
    """Deviations from the recommended way to move."""

    # --etcd-servers has both sides from the start. Otherwise the nodes restart at the addresses of etcd.
    lists_both: bool = False
    # The last member of etcd runs alone for 10 s.
    stops_slowly: bool = False


class ApiServer:
    """kube-apiserver with its watch caches. It compacts every 20 s instead of every 5 minutes."""

    def __init__(self, rig: Rig, certificates: Certificates, servers: str) -> None:
        self.rig = rig
        self._address = rig.address()
        self._token = secrets.token_hex(16)
        self._trust = ssl.create_default_context(cafile=certificates.authority)
        (rig.folder / "tokens").write_text(f"{self._token},admin,admin,system:masters\n")
        options = {
            "etcd-servers": servers,
            "etcd-cafile": certificates.authority,
            "etcd-certfile": certificates.certificate("root"),
            "etcd-keyfile": certificates.key("root"),
            # As in real life, it exceeds the outage and the client's backoff, 12 s together. Otherwise a quiet watch can
            # return after the compaction of its revision, and must list again.
            "etcd-compaction-interval": "20s",
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "endpoint-reconciler-type": "none",
            "secure-port": self._address.split(":")[1],
            "tls-cert-file": certificates.certificate("server"),
            "tls-private-key-file": certificates.key("server"),
            "token-auth-file": rig.folder / "tokens",
            "service-cluster-ip-range": "198.19.0.0/24",
            "service-account-issuer": "https://localhost",
            "service-account-key-file": certificates.certificate("guest"),
            "service-account-signing-key-file": certificates.key("guest"),
        }
        self.process = rig.start("apiserver", tools.kube_apiserver(), *flags(options))

    def open(self, method: str, path: str, body: object = None, timeout: float = PATIENCE) -> http.client.HTTPResponse:
        connection = http.client.HTTPSConnection(self._address, timeout=timeout, context=self._trust)
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        return connection.getresponse()

    def is_ready(self) -> bool:
        assert self.process.poll() is None, "the API server has ended"
        try:
            return self.open("GET", "/readyz").status == 200 and self.open("GET", f"{OBJECTS}?limit=1").status == 200
        except OSError:
            return False

    def listings(self) -> int:
        metrics = self.open("GET", "/metrics").read().decode()
        return sum(map(int, re.findall(rf"^{LISTINGS}{{.*}} (\d+)$", metrics, re.MULTILINE)))


class Creator(Worker):
    """Creates one object after the other."""

    def __init__(self, api: ApiServer) -> None:
        super().__init__([])
        self.created: list[str] = []
        self.statuses: Counter[int] = Counter()
        self._api = api
        self._numbers = itertools.count()

    def step(self) -> None:
        name = f"object-{next(self._numbers)}"
        try:
            status = self._api.open("POST", OBJECTS, {"metadata": {"name": name}}, 2 * PATIENCE).status
        except OSError:
            status = NO_ANSWER
        self.statuses[status] += 1
        if status == 201:
            self.created.append(name)
        self._stopped.wait(0.05)

    def report(self, step: str, count: int = 50) -> None:
        """Waits for further objects, and tells the answers since the last report."""
        goal = len(self.created) + count
        eventually(f"objects are created {step}", lambda: len(self.created) >= goal)
        with self.paused():
            self._api.rig.say(f"{step}: HTTP statuses of the writes: {dict(self.statuses)}")
            self.statuses.clear()


def watch(api: ApiServer, events: list[Any]) -> threading.Thread:
    """Collects the events of one watch, which is never opened again."""
    # Without a version, the watch fails unless the API server's cache catches up with etcd within 3 s.
    response = api.open("GET", f"{OBJECTS}?watch=true&resourceVersion=0", timeout=10 * PATIENCE)
    thread = threading.Thread(target=lambda: events.extend(map(json.loads, response)), daemon=True)
    thread.start()
    return thread


def is_compacted(side: Side, revision: int) -> bool:
    return "compacted" in str(side.roots[0].ask("Range", {"key": b"a", "revision": revision}))


def terminate(side: Side, *members: int) -> None:
    """Stops members at the same time, as systemd does."""
    processes = [side.processes.pop(member) for member in members]
    for process in processes:
        process.signal(signal.SIGTERM)
    for process in processes:
        process.wait(code=None)


def run(etcd: Etcd, ours: Ours, api: ApiServer, recipe: Recipe) -> None:
    rig = ours.rig
    creator = Creator(api)
    events: list[Any] = []
    watcher = watch(api, events)
    creator.start(rig)
    # The follower then lacks the beginning of the history, as with a real cluster.
    eventually("etcd is compacted", lambda: is_compacted(etcd, 2))
    listings = api.listings()
    assert listings > 0, f"there is no metric {LISTINGS}"
    creator.report("at etcd alone")
    assert watcher.is_alive(), f"the watch has ended before our nodes were involved: {events[-1:]}"
    if not recipe.lists_both:
        follow(etcd, ours)
    creator.report("while it is followed")

    ours.must("switch", code=CONDITION_FAILED)
    fenced = time.monotonic()
    if recipe.stops_slowly:
        terminate(etcd, 1, 2)
        time.sleep(10)
    terminate(etcd, *etcd.processes)
    rig.say(f"etcd has stopped after {time.monotonic() - fenced:.1f} s")
    ours.must("switch", "--source-stopped")
    if not recipe.lists_both:
        ours.http = etcd.http
        ours.roots = etcd.roots
        for member in ours.ids:
            terminate(ours, member)
            ours.start()
            eventually("all nodes serve", lambda: sum(node["ready"] for node in ours.nodes()) == len(ours.ids))
    creator.report("in the switch", 1)
    switched = ours.revision()
    creator.report("afterwards")
    eventually("the API server compacts", lambda: is_compacted(ours, switched))
    creator.stop()

    # A consistent list of a quiet resource needs its watch to have resumed.
    for resource in ("secrets", "nodes", "pods", "services", "namespaces"):
        assert api.open("GET", f"/api/v1/{resource}").status == 200, resource
    stored = [item["metadata"]["name"] for item in json.load(api.open("GET", OBJECTS))["items"]]
    assert set(creator.created) <= set(stored), "an object is lost"
    eventually("the watch has all objects", lambda: len(events) >= len(stored) or not watcher.is_alive())
    again = api.listings() - listings
    rig.say(f"{listings} watch caches had listed before the move, and {again} have listed again")
    rig.say(f"the client's watch {'is still open' if watcher.is_alive() else 'has ended'}, with {len(events)} events")
    assert again == 0 and watcher.is_alive(), events[-1:]
    assert sorted(event["object"]["metadata"]["name"] for event in events) == sorted(stored)
    assert api.is_ready()


def follow(etcd: Etcd, ours: Ours) -> None:
    etcd.leader()
    ours.must("start", *etcd.as_source("root"))


def move(rig: Rig, recipe: Recipe) -> None:
    certificates = Certificates(rig, "root", "guest")
    # As with kubeadm, quiet watches hear of the revision more often than it is compacted.
    etcd = Etcd(rig, 3, options={"experimental-watch-progress-notify-interval": "2s"}, certificates=certificates).up()
    ours = Ours(rig, certificates=certificates, key_file=rig.keygen()).up()
    servers = etcd.urls()
    if recipe.lists_both:
        follow(etcd, ours)
        servers += f",{ours.urls()}"

    api = ApiServer(rig, certificates, servers)
    eventually("the API server is ready", api.is_ready)
    run(etcd, ours, api, recipe)


def test_the_api_server_lists_nothing_again(rig: Rig) -> None:
    move(rig, Recipe())
