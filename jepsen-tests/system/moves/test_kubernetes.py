"""A real kube-apiserver keeps running through a move, while objects are written and watched, and lists nothing again.

The default is the recommended recipe. The options try others, and may fail.
"""

from __future__ import annotations

import argparse
import http.client
import itertools
import json
import re
import secrets
import ssl
import subprocess
import threading
import time
from collections import Counter
from pathlib import Path
from typing import Any

from client import PATIENCE, until
from connection import Certificates
from load import Worker
from servers import _free_address as free_address
from servers import _start as start_process
from sides import CONDITION_FAILED, Etcd, Ours, Side, flags, say, scratch_folder

OBJECTS = "/api/v1/namespaces/default/configmaps"
# A watch cache is initialized by listing its resource.
LISTINGS = "apiserver_watch_cache_initializations_total"
# Counted as the HTTP status of a request that has none.
NO_ANSWER = 0


class ApiServer:
    """kube-apiserver with its watch caches. It compacts every 10 s instead of every 5 minutes."""

    def __init__(self, folder: Path, certificates: Certificates, servers: str) -> None:
        self._address = free_address()
        self._token = secrets.token_hex(16)
        self._trust = ssl.create_default_context(cafile=certificates.authority)
        (folder / "tokens").write_text(f"{self._token},admin,admin,system:masters\n")
        options = {
            "etcd-servers": servers,
            "etcd-cafile": certificates.authority,
            "etcd-certfile": certificates.certificate("root"),
            "etcd-keyfile": certificates.key("root"),
            "etcd-compaction-interval": "10s",
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "endpoint-reconciler-type": "none",
            "secure-port": self._address.split(":")[1],
            "tls-cert-file": certificates.certificate("server"),
            "tls-private-key-file": certificates.key("server"),
            "token-auth-file": folder / "tokens",
            "service-cluster-ip-range": "198.19.0.0/24",
            "service-account-issuer": "https://localhost",
            "service-account-key-file": certificates.certificate("guest"),
            "service-account-signing-key-file": certificates.key("guest"),
        }
        self.log = folder / "apiserver.log"
        self.process = start_process(["kube-apiserver", *flags(options)], self.log)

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
        until(f"objects are created {step}", lambda: len(self.created) >= goal)
        with self.paused():
            say(f"{step}: HTTP statuses of the writes: {dict(self.statuses)}")
            self.statuses.clear()


def watch(api: ApiServer, events: list[Any]) -> threading.Thread:
    """Collects the events of one watch, which is never opened again."""
    response = api.open("GET", f"{OBJECTS}?watch=true", timeout=10 * PATIENCE)
    thread = threading.Thread(target=lambda: events.extend(map(json.loads, response)), daemon=True)
    thread.start()
    return thread


def is_compacted(side: Side, revision: int) -> bool:
    return "compacted" in str(side.roots[0].ask("Range", {"key": b"a", "revision": revision}))


def terminate(side: Side, *members: int) -> None:
    """Stops members at the same time, as systemd does."""
    processes = [side.processes.pop(member) for member in members]
    for process in processes:
        process.terminate()
    for process in processes:
        process.wait(PATIENCE)


def run(etcd: Etcd, ours: Ours, api: ApiServer, options: argparse.Namespace) -> None:
    creator = Creator(api)
    events: list[Any] = []
    watcher = watch(api, events)
    creator.start()
    # The follower then lacks the beginning of the history, as with a real cluster.
    until("etcd is compacted", lambda: is_compacted(etcd, 2))
    listings = api.listings()
    assert listings > 0, f"there is no metric {LISTINGS}"
    creator.report("at etcd alone")
    if options.recipe == "take-over":
        follow(etcd, ours)
    creator.report("while it is followed")

    ours.must("switch", code=CONDITION_FAILED)
    fenced = time.monotonic()
    if options.stop_slowly:
        terminate(etcd, 1, 2)
        time.sleep(10)
    terminate(etcd, *etcd.processes)
    say(f"etcd has stopped after {time.monotonic() - fenced:.1f} s")
    ours.must("switch", "--source-stopped")
    if options.recipe == "take-over":
        ours.addresses = etcd.addresses
        ours.roots = etcd.roots
        for member in ours.members:
            terminate(ours, member)
            ours.start()
            until("all nodes serve", lambda: sum(node["ready"] for node in ours.nodes()) == len(ours.members))
    creator.report("in the switch", 1)
    switched = ours.revision()
    creator.report("afterwards")
    until("the API server compacts", lambda: is_compacted(ours, switched))
    creator.stop()

    # A consistent list of a quiet resource needs its watch to have resumed.
    for resource in ("secrets", "nodes", "pods", "services", "namespaces"):
        assert api.open("GET", f"/api/v1/{resource}").status == 200, resource
    stored = [item["metadata"]["name"] for item in json.load(api.open("GET", OBJECTS))["items"]]
    assert set(creator.created) <= set(stored), "an object is lost"
    until("the watch has all objects", lambda: len(events) >= len(stored) or not watcher.is_alive())
    again = api.listings() - listings
    say(f"{listings} watch caches had listed before the move, and {again} have listed again")
    say(f"the client's watch {'is still open' if watcher.is_alive() else 'has ended'}, with {len(events)} events")
    assert again == 0 and watcher.is_alive()
    assert sorted(event["object"]["metadata"]["name"] for event in events) == sorted(stored)
    assert api.is_ready()


def follow(etcd: Etcd, ours: Ours) -> None:
    etcd.leader()
    ours.must("start", *etcd.as_source("root"))


def main(options: argparse.Namespace) -> None:
    with scratch_folder() as folder:
        certificates = Certificates(folder)
        etcd = Etcd(options.etcd, folder, 3, certificates)
        # As with kubeadm, quiet watches hear of the revision more often than it is compacted.
        etcd.options["experimental-watch-progress-notify-interval"] = "2s"
        with etcd, Ours(options.programs, folder, 3, certificates) as ours:
            servers = etcd.urls()
            if options.recipe == "both-listed":
                follow(etcd, ours)
                servers += f",{ours.urls()}"
            api = ApiServer(folder, certificates, servers)
            try:
                until("the API server is ready", api.is_ready)
                say(subprocess.check_output(["kube-apiserver", "--version"], text=True).strip() + " is ready")
                run(etcd, ours, api, options)
            finally:
                api.process.kill()
                api.process.wait()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path)
    parser.add_argument("etcd", type=Path)
    parser.add_argument(
        "--recipe",
        choices=["take-over", "both-listed"],
        default="take-over",
        help="the nodes restart at the addresses of etcd, or --etcd-servers has both sides from the start",
    )
    parser.add_argument("--stop-slowly", action="store_true", help="the last member of etcd runs alone for 10 s")
    main(parser.parse_args())
