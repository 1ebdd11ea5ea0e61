"""The project of docker-compose.yml, under a name of its own."""

from __future__ import annotations

import os
import shutil

from readme.commands import BUILD_SECONDS
from rig import TOP, Ended, Missing, Rig, eventually

NODES = (1, 2, 3)
# No server answers for names that the engine does not know, so the lookup of a dead container takes ten seconds.
OVERRIDE = """
services:
  node1: { dns: 127.0.0.1 }
  node2: { dns: 127.0.0.1 }
  node3: { dns: 127.0.0.1 }
networks:
  cluster:
    ipam:
      config:
        - subnet: 198.18.77.0/24
"""


def need_docker(rig: Rig) -> None:
    if rig.run("docker", "info", code=None).code != 0:
        raise Missing("needs a running Docker engine")


class Compose:
    """Containers and volumes that end with the scenario. RIG_BUILD_PROFILE chooses the Cargo profile of their image."""

    def __init__(self, rig: Rig) -> None:
        need_docker(rig)
        self.rig = rig
        override = rig.folder / "override.yml"
        override.write_text(OVERRIDE)
        self.env = {
            "COMPOSE_FILE": f"{TOP}/docker-compose.yml:{override}",
            # Always the same, so that a run removes what a killed one has left.
            "COMPOSE_PROJECT_NAME": "kv-system-tests",
            "DOCKER_BUILDKIT": 0,
            "KV_BUILD_PROFILE": os.environ.get("RIG_BUILD_PROFILE"),
            "KV_ENABLE_FAULTS": "true",
        }
        self._program = ["docker-compose"] if shutil.which("docker-compose") else ["docker", "compose"]
        rig.run(TOP / ".ci/rust-image", seconds=BUILD_SECONDS)
        self._remove()
        rig.cleanup.callback(self._remove)

    def run(self, *arguments: object) -> Ended:
        return self.rig.run(*self._program, *arguments, env=self.env, cwd=TOP, seconds=BUILD_SECONDS)

    def up(self, *options: str) -> None:
        """Starts the nodes, and waits until they are healthy and take writes."""
        self.run("up", "-d", *options)
        self.rig.start("nodes", *self._program, "logs", "--follow", "--no-color", env=self.env, cwd=TOP)
        self.cli("wait", "--ready", "--timeout=60s")
        health = ["docker", "inspect", "--format={{.State.Health.Status}}", *map(self.container, NODES)]
        eventually("three healthy nodes", lambda: self.rig.run(*health).stdout.split() == ["healthy"] * 3)

    def cli(self, *arguments: object) -> str:
        return self.run("run", "--rm", "-T", "cli", *arguments).stdout.strip()

    def container(self, node: int) -> str:
        return self.run("ps", "-q", f"node{node}").stdout.strip()

    def _remove(self) -> None:
        self.run("down", "--volumes", "--timeout=5")
