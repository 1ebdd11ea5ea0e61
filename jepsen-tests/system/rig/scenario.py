"""The resources of one scenario: a folder, ports and processes."""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from . import environment, ports, process
from .errors import Missing, NotInRepository
from .process import Ended, Process, Variables

if TYPE_CHECKING:
    from typing_extensions import Self

LOG_LINES = 30


@dataclass(frozen=True)
class Settings:
    """The options of `run`. All paths are absolute."""

    programs: Path
    seed: int = 1
    jepsen_tests: Path | None = None
    judges: Path | None = None


class Rig:
    """Owner of all that a scenario starts. Its folder is made in `parent`, by default in TMPDIR."""

    def __init__(self, settings: Settings, parent: Path | None = None) -> None:
        environment.clean()
        self.settings = settings
        self.seed = settings.seed
        self.programs = settings.programs
        self.kv_server = self.programs / "kv-server"
        self.kv_client = self.programs / "kv-client"
        # Callbacks for the end of the scenario. The last one runs first.
        self.cleanup = ExitStack()
        self.folder = Path(self.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="kv-", dir=parent)))
        self._begun = time.monotonic()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        with self.cleanup:
            # Only scripts get here with an error. pytest attaches the logs to its report.
            if isinstance(error, Exception):
                for title, text in self.log_tails():
                    print(f"--- {title}\n{text}", file=sys.stderr)

    def jepsen_tests(self) -> Path:
        program = self.settings.jepsen_tests or self.programs / "jepsen-tests"
        if not program.is_file():
            raise Missing(f"{program} is missing: build it, or pass --jepsen-tests")
        return program

    def judges(self) -> Path:
        if self.settings.judges is None:
            raise NotInRepository("needs the judges of the gRPC API: pass --judges")
        return self.settings.judges

    def port(self) -> int:
        """Reserves a port of 127.0.0.1 for TCP and UDP."""
        return ports.reserve(self.cleanup)

    def address(self) -> str:
        return f"127.0.0.1:{self.port()}"

    def start(self, name: str, *command: object, env: Variables | None = None, cwd: Path | None = None) -> Process:
        """Starts a process with the log NAME.log. It is killed at the end of the scenario."""
        started = Process(self.folder / f"{name}.log", command, cwd or self.folder, env)
        self.cleanup.callback(started.kill)
        return started

    def run(
        self,
        *command: object,
        code: int | None = 0,
        says: str = "",
        matches: str = "",
        stdin: str | bytes = b"",
        env: Variables | None = None,
        cwd: Path | None = None,
        seconds: float = 180,
    ) -> Ended:
        """Runs a command, by default in the scenario's folder, and checks it with `Ended.expect`."""
        __tracebackhide__ = True
        data = stdin.encode() if isinstance(stdin, str) else stdin
        return process.run(command, cwd or self.folder, env, data, seconds).expect(code, says, matches)

    def keygen(self, name: str = "cluster.key") -> Path:
        self.run(self.kv_server, "keygen", "--out", name)
        return self.folder / name

    def say(self, text: str) -> None:
        """Prints a step with the time since the scenario began."""
        print(f"{time.monotonic() - self._begun:6.1f} s  {text}", flush=True)

    def logs(self) -> list[Path]:
        return sorted(self.folder.glob("*.log"))

    def log_tails(self) -> Iterator[tuple[str, str]]:
        for log in self.logs():
            if lines := log.read_text(errors="replace").splitlines()[-LOG_LINES:]:
                yield f"end of {log.name}", "\n".join(line[:400] for line in lines)
