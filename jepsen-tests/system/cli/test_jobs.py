"""Commands under `lock`, `elect` and `watch`. flock(1) is the specification, so the tests of locks run against it too."""

import os
import pty
import signal
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from rig import Cluster, Rig, eventually
from rig.process import Process, kill_group, spawn

pytestmark = pytest.mark.gate

# It runs until the file `go` exists, or `worker` is gone.
WORKER = """echo $$ > worker.new && mv worker.new worker
while [ -e worker ]; do [ -e go ] && exec touch done; sleep 0.02; done"""
WORKER_HAS_ENDED = '[ -e done ] || ! kill -0 "$(cat worker)"'


class Tool:
    """Runs scripts under one of the commands."""

    def __init__(self, rig: Rig, name: str) -> None:
        self.rig = rig
        self.is_flock = name == "flock"
        self.env = {}
        (rig.folder / "work").write_text(WORKER)
        if self.is_flock:
            self.words: list[object] = ["flock", "lock-file"]
            return
        self.cluster = Cluster(rig, 1).up()
        self.env = self.cluster.variables()
        self.cluster.kv("put", "key", "value")
        arguments = {"lock": ["job"], "elect": ["job", "me"], "watch": ["key", "--initial"]}[name]
        self.words = [rig.kv_client, name, *arguments, "--"]

    def start(self, script: str) -> Process:
        return self.rig.start("first", *self.words, "sh", "-c", script, env=self.env)

    def run(self, script: str) -> str:
        return self.rig.run(*self.words, "sh", "-c", script, env=self.env).stdout

    def is_free(self) -> bool:
        if self.is_flock:
            return self.rig.run("flock", "--nonblock", "lock-file", "true", code=None).code == 0
        return not self.cluster.kv("list", "job/").stdout

    def worker(self) -> int:
        return int(eventually("the worker runs", (self.rig.folder / "worker").read_text))

    def finish_worker(self) -> None:
        (self.rig.folder / "go").touch()


class Terminal:
    """Runs a script under a command, in the foreground of a terminal."""

    def __init__(self, tool: Tool, script: str) -> None:
        self.master, slave = pty.openpty()
        os.set_blocking(self.master, False)
        # The leader of a session gets the first terminal that it opens.
        attach = ["sh", "-c", f'exec "$@" <>{os.ttyname(slave)} >&0 2>&0', "-"]
        # If a script has started the tests in the background, they ignore SIGINT.
        words = ["env", "--default-signal=INT", *attach, *tool.words, "sh", "-c", script]
        self.child = spawn(words, tool.rig.folder, tool.env)
        self.seen = b""
        for descriptor in self.master, slave:
            tool.rig.cleanup.callback(os.close, descriptor)
        tool.rig.cleanup.callback(kill_group, self.child)

    def expect(self, text: bytes) -> None:
        def has_appeared() -> bool:
            with suppress(BlockingIOError):
                self.seen += os.read(self.master, 4096)
            return text in self.seen

        eventually(f"the terminal shows {text!r}", has_appeared)

    def type(self, text: bytes) -> None:
        os.write(self.master, text)

    def code(self) -> int:
        eventually("the command ends", lambda: self.child.poll() is not None)
        return self.child.returncode


@pytest.fixture
def tool(rig: Rig, request: pytest.FixtureRequest) -> Iterator[Tool]:
    tool = Tool(rig, request.param)
    yield tool
    (rig.folder / "worker").unlink(missing_ok=True)


def under(*names: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("tool", names, indirect=True)


def state(process: int) -> str:
    """Returns the letter for the state of a process, or "" if there is none."""
    try:
        return Path(f"/proc/{process}/stat").read_text().rpartition(") ")[2][0]
    except OSError:
        return ""


def children(process: int) -> list[int]:
    return [int(word) for word in Path(f"/proc/{process}/task/{process}/children").read_text().split()]


@under("flock", "lock", "elect")
@pytest.mark.parametrize(("kill", "number"), [(os.kill, "SIGKILL"), (os.killpg, "SIGKILL"), (os.kill, "SIGVTALRM")])
def test_no_process_of_a_killed_job_runs_beside_the_next_holder(
    tool: Tool, kill: Callable[[int, int], None], number: str
) -> None:
    first = tool.start("setsid sh work & wait")
    tool.worker()
    kill(first.pid, signal.Signals[number])
    first.wait(code=None)
    # flock leaves the lock to the worker, and kv-client kills the worker.
    if tool.is_flock:
        assert not tool.is_free()
        tool.finish_worker()
    tool.run(WORKER_HAS_ENDED)


@under("flock", "lock")
def test_a_process_in_the_background_keeps_the_lock(tool: Tool) -> None:
    # This returns only when nothing has its output open any more.
    assert tool.run("setsid sh work >/dev/null 2>&1 & echo started") == "started\n"
    tool.worker()
    assert not tool.is_free()
    tool.finish_worker()
    tool.run("[ -e done ]")


@under("flock", "lock")
def test_the_lock_is_held_while_a_job_stops(tool: Tool) -> None:
    first = tool.start("""sh -c 'trap "echo stopping" TERM; . ./work'; echo not reached""")
    tool.worker()
    os.killpg(first.pid, signal.SIGTERM)
    eventually("the worker gets the signal", lambda: "stopping" in first.output())
    assert not tool.is_free()
    tool.finish_worker()
    tool.run("[ -e done ]")
    assert first.output().count("stopping") == 1 and "not reached" not in first.output()


@under("flock", "lock", "elect", "watch")
def test_a_job_can_ask_at_the_terminal_and_ctrl_c_ends_it(tool: Tool) -> None:
    terminal = Terminal(tool, 'printf "Go on? "; read -r answer </dev/tty; echo "got [$answer]"; exec cat /dev/tty')
    terminal.expect(b"Go on? ")
    terminal.type(b"yes\n")
    terminal.expect(b"got [yes]")
    terminal.type(b"\x03")
    # A shell would continue its script after an exit code.
    assert terminal.code() == -signal.SIGINT
    eventually("the lock is free", tool.is_free)


@under("flock", "lock")
def test_ctrl_c_reaches_the_job_once(tool: Tool) -> None:
    terminal = Terminal(tool, "trap 'echo INT >> got' INT; trap 'touch later' USR1; trap '' HUP; . ./work")
    worker = tool.worker()
    # A second signal that comes at once could merge with the first.
    os.kill(terminal.child.pid, signal.SIGSTOP)
    eventually("the front is stopped", lambda: state(terminal.child.pid) == "T")
    terminal.type(b"\x03")
    eventually("the first signal", (tool.rig.folder / "got").read_text)
    os.kill(terminal.child.pid, signal.SIGCONT)
    # kv-client passes signals on in order.
    os.kill(worker if tool.is_flock else terminal.child.pid, signal.SIGUSR1)
    eventually("the later signal", (tool.rig.folder / "later").exists)
    assert (tool.rig.folder / "got").read_text() == "INT\n"


@under("lock")
def test_ctrl_c_reaches_a_command_in_another_process_group(tool: Tool) -> None:
    terminal = Terminal(tool, "exec timeout 600 sh work")
    tool.worker()
    terminal.type(b"\x03")
    assert terminal.code() == -signal.SIGINT
    eventually("the lock is free", tool.is_free)


@under("flock", "lock")
def test_ctrl_c_returns_although_a_process_in_the_background_ignores_it(tool: Tool) -> None:
    terminal = Terminal(tool, "trap '' HUP; sh work & wait")
    tool.worker()
    terminal.type(b"\x03")
    assert terminal.code() == -signal.SIGINT
    assert not tool.is_free()


@under("flock", "lock")
def test_a_script_needs_no_shebang(tool: Tool) -> None:
    script = tool.rig.folder / "script"
    script.write_text('echo "$1"\n')
    script.chmod(0o700)
    assert tool.rig.run(*tool.words, script, "$word", env=tool.env).stdout == "$word\n"


@under("flock", "lock")
def test_a_stopped_job_keeps_the_lock(tool: Tool) -> None:
    terminal = Terminal(tool, "exec sh work")
    worker = tool.worker()
    if not tool.is_flock:
        (keeper,) = children(terminal.child.pid)
        eventually("the keeper has its own session", lambda: os.getsid(keeper) == keeper)
        os.kill(keeper, signal.SIGSTOP)
        eventually("the keeper continues", lambda: state(keeper) == "S")
    os.killpg(terminal.child.pid, signal.SIGSTOP)
    eventually("the job is stopped", lambda: state(worker) == "T")
    assert not tool.is_free()
    assert tool.is_flock or state(keeper) != "T"
    os.killpg(terminal.child.pid, signal.SIGCONT)
    tool.finish_worker()
    assert terminal.code() == 0


@under("lock", "watch")
def test_a_signal_to_reload_reaches_only_the_command(tool: Tool) -> None:
    first = tool.start("trap 'echo reloaded' USR1; sh work & wait; wait")
    worker = tool.worker()
    first.signal(signal.SIGUSR1)
    first.wait_for_output("reloaded")
    assert state(worker)
    first.stop(code=143)
    assert not state(worker)


@under("lock", "watch")
@pytest.mark.parametrize("killed", ["front", "keeper"])
def test_the_job_ends_with_either_process_of_kv_client(tool: Tool, killed: str) -> None:
    first = tool.start("(setsid sh work &); exec tail -f /dev/null")
    worker = tool.worker()
    os.kill(children(first.pid)[0] if killed == "keeper" else first.pid, signal.SIGKILL)
    first.wait(code=137 if killed == "keeper" else -signal.SIGKILL)
    eventually("the worker is killed", lambda: not state(worker))


@under("lock")
def test_a_lost_lock_ends_processes_in_other_sessions(tool: Tool) -> None:
    first = tool.start("""setsid sh -c 'trap "" TERM; . ./work' & wait""")
    worker = tool.worker()
    tool.cluster.kv("delete", "--prefix=job/")
    first.wait(code=9)
    assert not state(worker)


@under("watch")
def test_a_watch_reaps_orphans_and_spares_the_server_of_an_earlier_run(tool: Tool) -> None:
    first = tool.start('[ -e worker ] && { echo second; exec tail -f /dev/null; }; (true &); (sh work &); echo first')
    worker = tool.worker()
    (keeper,) = children(first.pid)
    eventually("only the worker is left", lambda: children(keeper) == [worker])
    tool.cluster.kv("put", "key", "new")
    first.wait_for_output("second")
    first.stop(code=143)
    assert state(worker) not in ("", "Z")


@under("lock", "watch")
@pytest.mark.parametrize("proc", [["--mount-proc"], []])
def test_the_first_process_of_a_container_stops_its_job(tool: Tool, proc: list[str]) -> None:
    tool.words = ["unshare", "--pid", "--fork", "--kill-child", *proc, *tool.words]
    first = tool.start("""sh -c 'trap "echo stopping; touch go" TERM; . ./work'; echo not reached""")
    tool.worker()
    os.kill(children(first.pid)[0], signal.SIGTERM)
    first.wait(code=143)
    assert "stopping" in first.output() and (tool.rig.folder / "done").exists()


@under("elect")
def test_a_value_without_quotes_is_not_run(tool: Tool) -> None:
    tool.cluster.kv("elect", "job", "please", "touch", "ran", code=2, says="too many arguments")
    assert not (tool.rig.folder / "ran").exists()
