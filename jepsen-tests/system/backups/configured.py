"""Nodes whose settings are in files, which `kv-server restore` and `kv-server backup` read too."""

from __future__ import annotations

import base64
import json
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from rig import PATIENCE, Cluster, Ended, eventually


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class ConfiguredCluster(Cluster):
    def command(self, node: int) -> Sequence[object]:
        return [self.rig.kv_server, "run", "--config", self._write_config(node)]

    def server(self, *arguments: str, node: int = 1, code: int | None = 0) -> Ended:
        """Runs a command of kv-server with the settings of a node."""
        return self.rig.run(self.rig.kv_server, *arguments, "--config", self._write_config(node), code=code)

    def client(self, *arguments: str) -> Any:
        return self.kv("--output=json", *arguments).json()

    def backed_up_revision(self) -> int:
        return int(self.status().get("backup", {}).get("rev") or 0)

    def wait_until_healthy(self) -> None:
        eventually("a healthy cluster", lambda: self.kv("status", "--check", "--members", "--timeout=5s"))

    def etcd(self, node: int, path: str, request: dict[str, object]) -> Any:
        with urllib.request.urlopen(f"{self.url(node)}/v3/{path}", json.dumps(request).encode(), PATIENCE) as answer:
            return json.load(answer)

    def _write_config(self, node: int) -> Path:
        lines = [
            f"{name.replace('-', '_')} = {json.dumps(value, default=str)}"
            for name, value in self.settings(node).items()
            if name != "members" and value is not None
        ]
        lines += ["[members]", *(f'{member} = "{address}"' for member, address in self.addresses.items())]

        file = self.data(node).with_suffix(".toml")
        file.write_text("\n".join(lines))
        return file
