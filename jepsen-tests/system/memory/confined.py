"""A cluster whose nodes each run in a memory cgroup without swap, as in containers."""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Sequence
from pathlib import Path

from rig import Cluster, Missing, Rig

CGROUPS = Path("/sys/fs/cgroup")


class Group:
    """New memory cgroup, which ends with the scenario."""

    def __init__(self, rig: Rig, mebibytes: int) -> None:
        size = mebibytes << 20
        if own := re.search(r"^\d+:memory:/(.*)", Path("/proc/self/cgroup").read_text(), re.MULTILINE):
            parent = CGROUPS / "memory" / own[1]
            limit, swap, swap_size = "memory.limit_in_bytes", "memory.memsw.limit_in_bytes", size
            self._events = "memory.oom_control"
        else:
            # In version 2, a group with processes cannot limit its children.
            parent = CGROUPS
            limit, swap, swap_size = "memory.max", "memory.swap.max", 0
            self._events = "memory.events"
        if not os.access(parent, os.W_OK):
            raise Missing(f"needs the right to make a group in {parent}")

        self.path = Path(tempfile.mkdtemp(prefix="kv-", dir=parent))
        rig.cleanup.callback(self.path.rmdir)
        (self.path / limit).write_text(str(size))
        if (self.path / swap).exists():
            (self.path / swap).write_text(str(swap_size))

    def kills(self) -> int:
        """Returns the number of processes that the kernel has killed for their memory."""
        events = dict(line.split() for line in (self.path / self._events).read_text().splitlines())
        return int(events["oom_kill"])


class Confined(Cluster):
    """Three nodes that learn their memory only from their groups."""

    def __init__(self, rig: Rig, mebibytes: int) -> None:
        super().__init__(rig, options={"max-txn-ops": 1000})
        self.groups = {node: Group(rig, mebibytes) for node in self.ids}
        # The folder of the rig may be in memory, where the files would count against the groups.
        self._disk = Path(rig.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="kv-", dir="/var/tmp")))

    def data(self, node: int) -> Path:
        return self._disk / str(node)

    def with_backups(self) -> Confined:
        self.rig.keygen("backup.key")
        self.options |= {"backup-to": self._disk / "backups", "backup-key-file": "backup.key"}
        return self

    def command(self, node: int) -> Sequence[object]:
        enter = 'echo $$ >"$0/cgroup.procs" && exec "$@"'
        return ["sh", "-c", enter, self.groups[node].path, *super().command(node)]

    def check(self) -> None:
        killed = [node for node, group in self.groups.items() if group.kills()]
        assert not killed, f"the kernel has killed nodes {killed}"
        super().check()

    def report(self, step: str) -> None:
        """Checks that all nodes live, and prints their memory."""
        self.check()
        states = [Path(f"/proc/{self.processes[node].pid}/status").read_text() for node in sorted(self.processes)]
        now, peak = (
            [int(size) >> 10 for state in states for size in re.findall(rf"{field}:\s+(\d+)", state)]
            for field in ("VmRSS", "VmHWM")
        )
        self.rig.say(f"{step}: {now} MiB, at most {peak}")
