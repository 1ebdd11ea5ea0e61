"""The recipes of docs/guides/scripts.md, with awkward values, and with readers of what they write."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

import pytest
from rig import TOP, Cluster, Ended, Process, Rig, eventually

pytestmark = pytest.mark.gate

BLOCKS: list[str] = re.findall(r"^```\w*\n(.*?)^```", (TOP / "docs/guides/scripts.md").read_text(), re.MULTILINE | re.DOTALL)
AWKWARD = [b"web1\n", b"\n\n", b"@ops", b"-", b"--help", b"", b"a\0b\xff", b" $(exit 1) `x` 'y' \"z\" \\n %s * "]
# A text that only this recipe has, for each recipe in the order of the page.
MARKS = [
    "--depth 1",
    "incr visits",
    "incr balance",
    "incr limit/alice",
    "render-config",
    "append()",
    "systemctl",
    "/etc/app.toml",
    "make-report",
    "persist",
    "timed out",
    "lease grant",
    "./migrate",
    "make-backup",
]


class Shell:
    """Runs recipes against one node. Their absolute paths and the programs that they call are in the scenario's folder."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.cluster = Cluster(rig, 1).up()
        path = f"{rig.folder}:{rig.programs}:{os.environ['PATH']}"
        self.env = {"PATH": path, "KV_ENDPOINTS": self.cluster.endpoints, "KV_TIMEOUT": "60s"}

    def recipe(self, mark: str) -> str:
        block = BLOCKS[MARKS.index(mark)]
        return re.sub(r"/(etc|backups|usr/local/bin)/", "./", block).strip()

    def program(self, name: str, script: str) -> None:
        file = self.rig.folder / name
        file.write_text(f"#!/bin/sh\n{script}\n")
        file.chmod(0o755)

    def run(self, script: str, code: int = 0, **env: str) -> Ended:
        return self.rig.run("sh", "-c", script, env=self.env | env, code=code)

    def run_together(self, script: str, count: int) -> list[Ended]:
        with ThreadPoolExecutor(count) as pool:
            return list(pool.map(self.run, [script] * count))

    def start(self, mark: str, **env: str) -> Process:
        return self.rig.start("recipe", "sh", "-c", self.recipe(mark), env=self.env | env)

    def put(self, key: str, value: bytes, *options: str) -> None:
        self.cluster.kv("put", *options, "--", key, "-" if value else "", stdin=value)

    def get(self, key: str) -> bytes:
        return self.cluster.kv("get", "--raw", "--", key).raw

    def file(self, name: str) -> bytes | None:
        file = self.rig.folder / name
        return file.read_bytes() if file.exists() else None


@pytest.fixture
def shell(rig: Rig) -> Shell:
    return Shell(rig)


@contextmanager
def reading(read: Callable[[], bytes | None]) -> Iterator[set[bytes | None]]:
    """Collects what `read` returns while the block runs."""
    seen: set[bytes | None] = set()
    done = Event()

    def collect() -> None:
        while not done.is_set():
            seen.add(read())

    with ThreadPoolExecutor(1) as pool:
        reader = pool.submit(collect)
        try:
            yield seen
        finally:
            done.set()
        reader.result()


def test_every_recipe_is_known_here() -> None:
    assert [[mark for mark in MARKS if mark in block] for block in BLOCKS] == [[mark] for mark in MARKS]


def test_the_counter_counts_or_fails(shell: Shell) -> None:
    script = shell.recipe("incr visits")
    assert sorted(int(ended.stdout) for ended in shell.run_together(script, 5)) == [1, 2, 3, 4, 5]
    for value in AWKWARD:
        shell.put("visits", value)
        shell.run(script, code=1)
        assert shell.get("visits") == value

    shell.cluster.stop(1)
    shell.run(script, code=5, KV_TIMEOUT="1s")


def test_counters_stay_within_their_bounds(shell: Shell) -> None:
    lines = shell.recipe("incr balance").splitlines()
    for command, printed, code in zip(lines[::2], lines[1::2], (0, 4), strict=True):
        shell.run(command.removeprefix("$ "), code).expect(code, says=printed)

    shell.put("limit/alice", b"99")
    shell.run(shell.recipe("incr limit/alice")).expect(says="allowed")
    assert not shell.run(shell.recipe("incr limit/alice"), code=4).says("allowed")


def test_only_the_complete_output_of_a_command_is_stored(shell: Shell) -> None:
    script = shell.recipe("render-config")
    values = [value for value in AWKWARD if value]
    shell.put("config/app.toml", values[0])
    with reading(lambda: shell.get("config/app.toml")) as seen:
        shell.program("render-config", "cat source")
        for value in values:
            (shell.rig.folder / "source").write_bytes(value)
            shell.run(script)
            assert shell.get("config/app.toml") == value
        for failure, code in ("echo half; exit 1", 1), ("true", 2):
            shell.program("render-config", failure)
            shell.run(script, code)
    assert seen <= set(values) and shell.get("config/app.toml") == values[-1]


def test_append_takes_any_value_and_keeps_the_ttl(shell: Shell) -> None:
    shell.run(shell.recipe("append()"))
    assert shell.get("hosts") == b"web1,web2"

    function = shell.recipe("append()").rpartition("\n")[0]
    for value in AWKWARD:
        item = value.replace(b"\0", b"").decode(errors="ignore")
        shell.put("--list", value, "--ttl=1h")
        shell.run(f"set -eu\n{function}\nappend --list {shlex.quote(item)}", KV_OUTPUT="json")
        assert shell.get("--list") == value + b"," + item.encode()
    shell.cluster.kv("ttl", "--", "--list", matches=r"^\d+$")
    shell.run(f"{function}\nappend missing item", code=3)


def test_concurrent_appends_lose_nothing(shell: Shell) -> None:
    function = shell.recipe("append()").rpartition("\n")[0]
    shell.put("hosts", b"first\n")
    with reading(lambda: shell.get("hosts")) as seen:
        shell.run_together(f"set -e\n{function}\nappend hosts $$", 6)
    final = shell.get("hosts")
    assert len(set(final.split(b","))) == 7
    assert all(value and (final + b",").startswith(value + b",") for value in seen)


def test_the_reload_waits_for_the_cluster(shell: Shell) -> None:
    shell.program("systemctl", 'echo "ran $*"')
    shell.cluster.stop(1)
    watch = shell.start("systemctl", KV_TIMEOUT="1s")
    watch.wait_for_output("waiting for the cluster")
    shell.cluster.up()
    watch.wait_for_output("watching changes")
    shell.put("config/$(exit 1) *", b"\0\xff")
    watch.wait_for_output("ran reload app")


def test_readers_of_the_file_see_only_whole_values(shell: Shell) -> None:
    values = [value for value in AWKWARD if value] + [letter * (1 << 20) for letter in (b"a", b"b")]
    shell.put("config/app.toml", b"")
    shell.start("/etc/app.toml")
    eventually("the file exists", lambda: shell.file("app.toml") == b"")

    def update(value: bytes) -> None:
        shell.put("config/app.toml", value)
        eventually("the file has the value", lambda: shell.file("app.toml") == value)

    update(values[-1])
    with reading(lambda: shell.file("app.toml")) as seen:
        for value in values:
            update(value)
            shell.cluster.kv("delete", "config/app.toml")
    assert seen <= set(values)


def test_the_cron_job_runs_once(shell: Shell) -> None:
    shell.program("make-report", "echo ran")
    # A long period, so that the next one does not begin during the test.
    command = shell.recipe("make-report").split(maxsplit=5)[5].replace("1h", "365d")
    assert "".join(ended.output for ended in shell.run_together(command, 4)).count("ran\n") == 1


def test_a_session_is_created_changed_and_kept(shell: Shell) -> None:
    assert not shell.run(shell.recipe("persist")).expect(matches=r"^3\d\d\d$").says("warning")
    shell.cluster.kv("ttl", "session/7", matches="^none$")
    shell.run(shell.recipe("persist"), code=4)
    assert shell.get("session/7") == b"grace"
    assert shell.cluster.kv("lease", "list").stdout == ""


def test_only_expiries_are_reported(shell: Shell) -> None:
    watch = shell.start("timed out")
    watch.wait_for_output("watching changes")
    shell.put("session/deleted", b"1", "--ttl=1h")
    shell.cluster.kv("delete", "session/deleted")
    key = "session/$(exit 1) %s \\c *"
    shell.put(key, b"\0", "--ttl=1s")
    watch.wait_for_output(re.escape(f"{key} timed out"))
    assert "deleted" not in watch.output()


def test_a_worker_is_registered_with_its_lease(shell: Shell) -> None:
    shell.start("lease grant", KV_OUTPUT="json").wait_for_output("ttl_ms")
    assert shell.get("workers/7") == b"ready"
    assert 0 < int(shell.cluster.kv("ttl", "workers/7").stdout) <= 60


def test_one_level_is_listed(shell: Shell) -> None:
    for key in "billing/db/host", "billing/port", "region", "shop/port":
        shell.put(f"config/{key}", b"1")
    command, *lines = shell.recipe("--depth 1").splitlines()
    assert shell.run(command.removeprefix("$ ")).stdout.splitlines() == lines


def test_migrations_do_not_overlap(shell: Shell) -> None:
    shell.program("migrate", "mkdir running && kv-client incr migrations && rmdir running")
    shell.run_together(shell.recipe("./migrate"), 4)
    assert shell.get("migrations") == b"4"


def test_the_last_backup_is_always_complete(shell: Shell) -> None:
    script = shell.recipe("make-backup")
    shell.program("make-backup", r"printf 'a\0'; kv-client -q wait; printf 'b\n'")
    shell.run(script)
    with reading(lambda: shell.file(shell.get("last-backup").decode())) as seen:
        shell.run_together(script, 3)
        shell.program("make-backup", "echo half; exit 1")
        shell.run(script, code=1)
    assert seen | {shell.file(shell.get("last-backup").decode())} == {b"a\0b\n"}
