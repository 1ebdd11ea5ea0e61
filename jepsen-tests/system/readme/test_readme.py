"""The sections "Start", "Test it" and "See a rollback". deploy/test_compose.py types "Three containers"."""

import os

import pytest
from rig import TOP, Rig

from .commands import BUILD_SECONDS, Command, checked, commands, lines

pytestmark = [pytest.mark.gate, pytest.mark.namespaces, pytest.mark.timeout(BUILD_SECONDS)]


def type_line(rig: Rig, command: Command, more: str = "") -> None:
    """Types a command in a terminal that has the variables of the README."""
    exports = [line.text for line in commands("Start") if line.text.startswith("export ")]
    script = "\n".join([*exports, f"{command.text} {more}"])
    rig.say(f"$ {command.text}")
    rig.run("bash", "-ec", script, code=command.code, cwd=TOP, seconds=BUILD_SECONDS)


def test_the_first_steps(rig: Rig) -> None:
    dev, tests, *others = commands("Start")
    assert tests.text == "cargo test --workspace", "the gate runs this command in a step of its own"

    nodes = rig.start("dev", *dev.text.split(), cwd=TOP)
    nodes.wait_for_output("^ready: ", BUILD_SECONDS)
    for command in others:
        type_line(rig, command)
    nodes.stop()


def test_the_rollback(rig: Rig) -> None:
    nodes = rig.start("dev", rig.kv_server, "dev", "--data", rig.folder)
    nodes.wait_for_output("^ready: ")
    pid = nodes.wait_for_output(r"^node 1 +pid (\d+)")[1]

    script = "\n".join(checked(line) for line in lines("See a rollback")).replace("=PID", f"={pid}")
    env = {"PATH": f"{rig.programs}:{os.environ['PATH']}"}
    ended = rig.run("bash", "-exc", script, env=env, cwd=TOP, seconds=300)
    ended.expect(matches="^unknown$", says="not committed: rolled back at revision")
    nodes.stop()


def test_the_fault_tests(rig: Rig) -> None:
    for command in commands("Test it"):
        draws_a_seed = command.text.startswith("jepsen-tests run ")
        type_line(rig, command, f"--seed {rig.seed} --out {rig.folder}" if draws_a_seed else "")
