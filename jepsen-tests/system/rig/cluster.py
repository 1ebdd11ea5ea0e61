"""A cluster of kv-server processes on 127.0.0.1."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from .certificates import Certificates
from .nodes import Nodes
from .process import Ended, flags
from .scenario import Rig
from .wait import PATIENCE, eventually, scaled


class Cluster(Nodes):
    """Our nodes, each with an HTTP port. `Cluster(rig).up()` gives three that are ready."""

    def __init__(
        self,
        rig: Rig,
        size: int = 3,
        *,
        name: str = "node",
        options: Mapping[str, object] | None = None,
        certificates: Certificates | None = None,
        key_file: Path | None = None,
        programs: Path | None = None,
    ) -> None:
        super().__init__(rig, size, name, options, certificates)
        self.key_file = key_file
        # Folder of the kv-server for each later start. kv-client is always the rig's.
        self.programs = programs or rig.programs
        # Further flags of single nodes.
        self.node_options: dict[int, dict[str, object]] = {node: {} for node in self.ids}

    @property
    def endpoints(self) -> str:
        return ",".join(self.addresses.values())

    def settings(self, node: int) -> dict[str, object]:
        """Returns the flags of a node by name."""
        settings: dict[str, object] = {
            "id": node,
            "members": ",".join(f"{member}={address}" for member, address in self.addresses.items()),
            "data": self.data(node),
            "http": self.http[node],
            "key-file": self.key_file,
        }
        if not self.key_file and self.programs == self.rig.programs:
            # The rig asks over UDP, also where the HTTP port needs credentials. The release allows that by default.
            settings["members-only"] = "false"
        if self.certificates:
            settings["http-tls-cert"] = self.certificates.certificate("server")
            settings["http-tls-key"] = self.certificates.key("server")
            settings["http-client-ca"] = self.certificates.authority
        return settings | self.options | self.node_options[node]

    def command(self, node: int) -> Sequence[object]:
        return [self.programs / "kv-server", "run", *flags(self.settings(node))]

    def variables(self) -> dict[str, object]:
        """Returns the variables that point kv-client at the running nodes, with a long timeout. Flags override them."""
        running = ",".join(self.addresses[node] for node in sorted(self.processes))
        timeout = f"{PATIENCE:.0f}s"
        return {"KV_ENDPOINTS": running or self.endpoints, "KV_KEY_FILE": self.key_file, "KV_TIMEOUT": timeout}

    def kv(
        self, *arguments: object, code: int | None = 0, says: str = "", matches: str = "", stdin: str | bytes = b""
    ) -> Ended:
        """Runs kv-client with `variables`, and checks it with `Ended.expect`."""
        __tracebackhide__ = True
        command = [self.rig.kv_client, *arguments]
        return self.rig.run(*command, code=code, says=says, matches=matches, stdin=stdin, env=self.variables())

    def status(self) -> Any:
        """Returns the JSON of `kv-client status`, whatever the health. A node that is late has the field `error`."""
        self.check()
        return self.kv("status", "--output=json", f"--timeout={scaled(1000):.0f}ms", code=None).json()

    def leader(self) -> int:
        """Waits until exactly one running node leads, and returns it."""

        def find() -> int | None:
            leading = [view["address"] for view in self.status().get("nodes", []) if view.get("role") == "leader"]
            return next((node for node in self.processes if leading == [self.addresses[node]]), None)

        return eventually(f"one leader of {self.name}", find)

    def wait_until_ready(self) -> None:
        """Waits for a committed write, and until each running node serves. A standby refuses the write."""

        def commits() -> Ended:
            self.check()
            # Deleting a missing key goes through the log, but leaves the keys and the revision as they are.
            return self.kv("delete", "rig/missing", f"--timeout={scaled(3000):.0f}ms")

        eventually(f"{self.name} commits a write", commits)
        eventually(f"each {self.name} serves at its final format level", self._serves)

    def _serves(self) -> bool:
        status = self.status()
        views = [view for view in status.get("nodes", []) if view.get("ready")]
        if not {self.addresses[node] for node in self.processes} <= {view["address"] for view in views}:
            return False

        # A cluster that began without one of its members raises its level a moment after all of them run.
        if len(self.processes) < len(self.ids) or "format-level-max" in self.options:
            return True
        if any(member["reason"] == "setting" for member in (status.get("format") or {}).get("held_by", [])):
            return True
        supported = min(view["counters"].get("format_level_supported", 0) for view in views)
        return all(view["counters"].get("format_level", 0) >= supported for view in views)
