"""Child processes. Each leads a process group, and dies with this process even after `kill -9`."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .errors import CommandFailed, Failure
from .wait import eventually, scaled

# Variables that are added to the environment. `None` removes one.
Variables = Mapping[str, object]

_DIES_WITH_US = [shutil.which("setpriv") or "setpriv", "--pdeathsig", "KILL", "--"]
# The kernel sends that signal when the parent *thread* ends, so one lasting thread starts all processes.
_PARENT = ThreadPoolExecutor(1, "parent")


def flags(options: Mapping[str, object]) -> list[str]:
    """Returns `--name=value` for each option whose value is not `None`."""
    return [f"--{name}={value}" for name, value in options.items() if value is not None]


def spawn(command: Sequence[object], cwd: Path, env: Variables | None, **streams: Any) -> subprocess.Popen[bytes]:
    words = [*_DIES_WITH_US, *map(str, command)]
    variables = {name: str(value) for name, value in {**os.environ, **(env or {})}.items() if value is not None}

    def start() -> subprocess.Popen[bytes]:
        return subprocess.Popen(words, cwd=cwd, env=variables, start_new_session=True, **streams)

    return _PARENT.submit(start).result()


def kill_group(child: subprocess.Popen[bytes]) -> None:
    # Once a child has been waited for, its id may belong to another process.
    if child.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(child.pid, signal.SIGKILL)
        child.wait()


@dataclass(frozen=True)
class Ended:
    """Result of a command. `raw` is its standard output as bytes."""

    command: Sequence[object]
    code: int
    raw: bytes
    stderr: str

    def __repr__(self) -> str:
        command = shlex.join(map(str, self.command))
        return f"{command:.1000}\nexit code {self.code}\nstdout: {self.stdout[-4000:]}\nstderr: {self.stderr[-4000:]}"

    @property
    def stdout(self) -> str:
        return self.raw.decode(errors="replace")

    @property
    def output(self) -> str:
        return self.stdout + self.stderr

    def json(self) -> Any:
        return json.loads(self.raw)

    def says(self, text: str) -> bool:
        return text in self.output

    def expect(self, code: int | None = 0, says: str = "", matches: str = "") -> Ended:
        """Checks the exit code unless it is `None`, and looks in both outputs for a text and a multi-line pattern."""
        __tracebackhide__ = True
        if code not in (None, self.code):
            raise CommandFailed(f"expected exit code {code}: {self}")
        if not self.says(says):
            raise CommandFailed(f"expected the text {says!r}: {self}")
        if not re.search(matches, self.output, re.MULTILINE):
            raise CommandFailed(f"expected the pattern {matches!r}: {self}")
        return self


class Process:
    """Process in the background. Both of its outputs are appended to `log`."""

    def __init__(self, log: Path, command: Sequence[object], cwd: Path, env: Variables | None) -> None:
        self.name = log.stem
        self.log = log
        with log.open("ab") as output:
            self._log_start = output.tell()
            self._child = spawn(command, cwd, env, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        self.pid = self._child.pid

    def poll(self) -> int | None:
        """Returns the exit code, or `None` while the process runs."""
        return self._child.poll()

    def is_running(self) -> bool:
        return self.poll() is None

    def check(self) -> None:
        """Fails if the process has ended."""
        if not self.is_running():
            raise Failure(f"{self.name} has ended by itself with {self.poll()}")

    def output(self) -> str:
        """Returns the output so far, without that of earlier processes with the same log."""
        return self.log.read_bytes()[self._log_start :].decode(errors="replace")

    def wait_for_output(self, pattern: str, seconds: float = 90) -> re.Match[str]:
        def find() -> re.Match[str] | None:
            has_ended = not self.is_running()
            found = re.search(pattern, self.output(), re.MULTILINE)
            if has_ended and not found:
                self.check()
            return found

        return eventually(f"{self.name} prints {pattern!r}", find, seconds)

    def wait(self, code: int | None = 0, seconds: float = 90) -> int:
        """Waits for the end, and returns the exit code, which must be `code` unless that is `None`."""
        eventually(f"{self.name} ends", lambda: not self.is_running(), seconds, pause_max=0.05)
        if code not in (None, self._child.returncode):
            raise Failure(f"{self.name} has ended with {self._child.returncode} instead of {code}")
        return self._child.returncode

    def signal(self, number: int) -> None:
        """Sends a signal to the process, but not to its children."""
        self._child.send_signal(number)

    def stop(self, code: int | None = 0) -> int:
        """Sends SIGTERM, and waits for the end."""
        self.signal(signal.SIGTERM)
        return self.wait(code)

    def kill(self) -> None:
        """Ends the process and its group as `kill -9` does."""
        kill_group(self._child)

    def pause(self) -> None:
        self.signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.signal(signal.SIGCONT)


def run(command: Sequence[object], cwd: Path, env: Variables | None, stdin: bytes, seconds: float) -> Ended:
    pipe = subprocess.PIPE
    with spawn(command, cwd, env, stdin=pipe, stdout=pipe, stderr=pipe) as child:
        try:
            stdout, stderr = child.communicate(stdin, scaled(seconds))
        except subprocess.TimeoutExpired as late:
            ended = Ended(command, -signal.SIGKILL, late.stdout or b"", (late.stderr or b"").decode(errors="replace"))
            raise Failure(f"killed after {scaled(seconds):.0f} s: {ended}") from None
        finally:
            kill_group(child)
    return Ended(command, child.returncode, stdout, stderr.decode(errors="replace"))
