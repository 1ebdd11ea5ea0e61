"""The life cycle of the processes of a cluster, ours or etcd's."""

from __future__ import annotations

import contextlib
import shutil
import signal
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from .certificates import Certificates
from .process import Process
from .scenario import Rig

if TYPE_CHECKING:
    from typing_extensions import Self


class Nodes(ABC):
    """Nodes with ids from 1. A method that takes several ids applies to all nodes if it gets none.

    `options` are further flags by name, for each later start; `None` removes a flag of the rig. With `certificates`,
    the clients of the HTTP port need TLS and a certificate.
    """

    def __init__(
        self, rig: Rig, size: int, name: str, options: Mapping[str, object] | None, certificates: Certificates | None
    ) -> None:
        self.rig = rig
        self.name = name
        self.options = dict(options or {})
        self.certificates = certificates
        self.ids = range(1, size + 1)
        # Addresses at which the members reach each other. kv-client uses them too.
        self.addresses = {node: rig.address() for node in self.ids}
        # Addresses for HTTP and gRPC.
        self.http = {node: rig.address() for node in self.ids}
        # The nodes that have been started, and not stopped or killed.
        self.processes: dict[int, Process] = {}

    @abstractmethod
    def command(self, node: int) -> Sequence[object]: ...

    @abstractmethod
    def wait_until_ready(self) -> None: ...

    def http_port(self, node: int) -> int:
        return int(self.http[node].rpartition(":")[2])

    def url(self, node: int) -> str:
        return f"{'https' if self.certificates else 'http'}://{self.http[node]}"

    def urls(self) -> str:
        return ",".join(map(self.url, self.ids))

    def data(self, node: int) -> Path:
        return self.rig.folder / f"{self.name}{node}"

    def up(self) -> Self:
        """Starts all nodes that are down, and waits until they are ready."""
        self.start()
        self.wait_until_ready()
        return self

    def start(self, *nodes: int) -> None:
        """Starts nodes, and does not wait for them."""
        for node in nodes or [node for node in self.ids if node not in self.processes]:
            assert node not in self.processes, f"{self.name}{node} already runs"
            self.processes[node] = self.rig.start(f"{self.name}{node}", *self.command(node))

    def stop(self, *nodes: int) -> None:
        """Stops nodes with SIGTERM, and checks their exit code."""
        for process in self._end(nodes, signal.SIGTERM):
            process.wait(self.code_after_stop())

    def code_after_stop(self) -> int:
        return 0

    def kill(self, *nodes: int) -> None:
        """Kills nodes with -9, all at the same moment."""
        for process in self._end(nodes, signal.SIGKILL):
            process.kill()

    def wipe(self, *nodes: int) -> None:
        """Kills nodes, and removes their data."""
        if running := [node for node in nodes or self.ids if node in self.processes]:
            self.kill(*running)
        for node in nodes or self.ids:
            shutil.rmtree(self.data(node))

    @contextlib.contextmanager
    def paused(self, *nodes: int) -> Iterator[None]:
        """Holds nodes with SIGSTOP."""
        with contextlib.ExitStack() as stack:
            for node in nodes or self.processes:
                self.processes[node].pause()
                stack.callback(self.processes[node].resume)
            yield

    def check(self) -> None:
        """Fails if a node has ended by itself."""
        for process in list(self.processes.values()):
            process.check()

    def _end(self, nodes: Sequence[int], number: int) -> list[Process]:
        self.check()
        ending = [self.processes.pop(node) for node in nodes or list(self.processes)]
        for process in ending:
            process.signal(number)
        return ending
