"""A cluster with `replace_lost` whose member 3 is about to be damaged, and the writes that it has acknowledged."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Event
from typing import Any

from cli.test_damage import checkpoint
from rig import Cluster, Rig, eventually

VICTIM = 3


class Members(Cluster):
    """Nothing here starts a node again that has ended by itself."""

    def __init__(self, rig: Rig, **options: object) -> None:
        super().__init__(rig, options={"replace-lost": "true", "scrub-interval": "1s", "memory": "256MiB", **options})
        self.acknowledged: dict[str, str] = {}

    @property
    def victim(self) -> Path:
        return self.data(VICTIM)

    def put_all(self, prefix: str, count: int, size: int) -> None:
        pairs = {f"{prefix}/{number}": f"value {number}".ljust(size, ".") for number in range(count)}
        self.kv("import", "--format=properties", stdin="".join(f"{key}={value}\n" for key, value in pairs.items()))
        self.acknowledged |= pairs

    def fill(self) -> None:
        """Gives the victim each kind of file, with keys in sled, values in an old journal file, and a recent write."""
        self.put_all("small", 500, 100)
        self.put_all("large", 20, 40_000)
        checkpoint(self)
        self.stop(VICTIM)
        self.up()
        self.kv("snapshot", "save", self.rig.folder / "snapshot", f"--endpoints={self.addresses[VICTIM]}")
        self.put_all("recent", 20, 100)

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Writes keys meanwhile, five a second at most."""
        ended = Event()
        endpoints = f"--endpoints={self.endpoints}"

        def write() -> None:
            number = 0
            while not ended.wait(0.2):
                number += 1
                if self.rig.run(self.rig.kv_client, "put", f"during/{number}", number, endpoints, code=None).code == 0:
                    self.acknowledged[f"during/{number}"] = str(number)

        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(write)
            try:
                yield
            finally:
                ended.set()
            writer.result()

    def view(self, node: int) -> Any:
        return next((view for view in self.status().get("nodes", []) if view["address"] == self.addresses[node]), {})

    def copies(self) -> list[str]:
        return sorted(path.name for path in self.victim.glob("set-aside-*"))

    def wait_until_healthy(self) -> None:
        def is_healthy() -> bool:
            self.check()
            return self.kv("status", "--check", "--timeout=2s", code=None).code == 0

        eventually("three healthy members", is_healthy)

    def check_writes(self) -> None:
        """Checks that each member has every acknowledged write on its own disk."""
        for node in self.ids:
            eventually(f"all writes on member {node}", lambda node=node: self._has_all(node))  # type: ignore[misc]

    def _has_all(self, node: int) -> bool:
        request = json.dumps({"key": "AA==", "range_end": "AA==", "serializable": True})
        answer = self.rig.run("curl", "-fsS", "--json", request, f"{self.url(node)}/v3/kv/range").json()
        found = {base64.b64decode(pair["key"]).decode(): base64.b64decode(pair["value"]).decode() for pair in answer["kvs"]}
        return self.acknowledged.items() <= found.items()
