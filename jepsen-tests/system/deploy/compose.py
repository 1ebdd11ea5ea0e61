"""The project of docker-compose.yml, under a name of its own."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path
from typing import Any

from readme.commands import BUILD_SECONDS, Command, must_succeed
from rig import TOP, Ended, Missing, Rig, eventually, tools

NODES = (1, 2, 3)
# Owner of the directory `files`: neither root nor the user of the nodes.
USER = 1234
# No server answers for names that the engine does not know, so the lookup of a dead container takes ten seconds.
OVERRIDE = """
services:
  node1: { dns: 127.0.0.1 }
  node2: { dns: 127.0.0.1 }
  node3: { dns: 127.0.0.1 }
  cli: { dns: 127.0.0.1 }
  tests: { dns: 127.0.0.1 }
networks:
  cluster:
    ipam:
      config:
        - subnet: 198.18.${RIG_SUBNET:-77}.0/24
"""


def need_docker(rig: Rig) -> None:
    if rig.run("docker", "info", code=None).code != 0:
        raise Missing("needs a running Docker engine")


class Compose:
    """Containers and volumes that end with the scenario. They are built from `checkout`.

    RIG_BUILD_PROFILE chooses the Cargo profile of their image. RIG_BUILD_TARGET=prebuilt takes target/docker instead.
    """

    def __init__(self, rig: Rig, checkout: Path = TOP) -> None:
        need_docker(rig)
        self.rig = rig
        # Paths of bind mounts are relative to the first file, and must not lead into the repository.
        self._files = [str(shutil.copy(checkout / "docker-compose.yml", rig.folder))]
        shutil.copy(checkout / "faults.env", rig.folder)
        self.files = rig.folder / "files"
        self.files.mkdir()
        os.chown(self.files, USER, USER)
        target = os.environ.get("RIG_BUILD_TARGET")
        self.env = {
            # Always the same, so that a run removes what a killed one has left.
            "COMPOSE_PROJECT_NAME": "kv-system-tests",
            "DOCKER_BUILDKIT": 0,
            "KV_BUILD_PROFILE": os.environ.get("RIG_BUILD_PROFILE"),
            "KV_BUILD_TARGET": target,
        }
        self.override(OVERRIDE)
        built = {"build": {"context": str(checkout)}}
        self.override(json.dumps({"services": {"node1": built, "tests": built}}))
        self._program = [str(tools.docker_compose())]
        if target != "prebuilt":
            rig.run(TOP / ".ci/rust-image", seconds=BUILD_SECONDS)
        self._remove()
        rig.cleanup.callback(self._remove)

    def override(self, text: str) -> None:
        """Adds a compose file to the project."""
        file = self.rig.folder / f"override{len(self._files)}.yml"
        file.write_text(text)
        self._files.append(str(file))
        self.env["COMPOSE_FILE"] = ":".join(self._files)

    def shell(self, block: str, code: int = 0) -> Ended:
        """Runs commands of the manual in the scenario's folder."""
        docker = f'if [ "$1" = compose ]; then shift; {self._program[0]} "$@"; else command docker "$@"; fi'
        script = f'docker() {{ {docker}; }}\nsudo() {{ "$@"; }}\n{must_succeed(block)}'
        return self.rig.run("bash", "-ec", script, code=code, env=self.env, seconds=BUILD_SECONDS)

    def run(self, *arguments: object, code: int = 0) -> Ended:
        folder = self.rig.folder
        return self.rig.run(*self._program, *arguments, code=code, env=self.env, cwd=folder, seconds=BUILD_SECONDS)

    def type(self, command: Command) -> None:
        """Runs a command of the README, and checks its exit code and its output."""
        docker, compose, *arguments = command.text.split()
        assert (docker, compose) == ("docker", "compose")
        command.check(self.run(*arguments, code=command.code).output)

    def up(self, *options: str) -> None:
        """Starts the nodes, and waits until they are healthy and take writes."""
        self.run("up", "-d", *options)
        self.rig.start("nodes", *self._program, "logs", "--follow", "--no-color", env=self.env, cwd=TOP)
        self.wait()

    def wait(self) -> None:
        self.cli("wait", "--ready", "--timeout=60s")
        health = ["docker", "inspect", "--format={{.State.Health.Status}}", *map(self.container, NODES)]
        eventually("three healthy nodes", lambda: self.rig.run(*health).stdout.split() == ["healthy"] * 3)

    def cli(self, *arguments: object) -> str:
        return self.run("run", "--rm", "-T", "cli", *arguments).stdout.strip()

    def container(self, node: int) -> str:
        return self.run("ps", "-q", f"node{node}").stdout.strip()

    def inspect(self, node: int) -> Any:
        return self.rig.run("docker", "inspect", self.container(node)).json()[0]

    def _remove(self) -> None:
        self.run("down", "--volumes", "--remove-orphans", "--timeout=5")
