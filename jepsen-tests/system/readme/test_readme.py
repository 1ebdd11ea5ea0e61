"""The commands of the README, and their output. deploy/test_compose.py has those for containers."""

import pytest
from rig import TOP, Rig

from .commands import BUILD_SECONDS, Command, commands
from .rollback import see_a_rollback

pytestmark = [pytest.mark.namespaces, pytest.mark.timeout(BUILD_SECONDS)]


def type_line(rig: Rig, command: Command, more: str = "") -> None:
    """Types a command in a terminal that has the variables of the README."""
    exports = [line.text for line in commands("Get, put and cas") if line.text.startswith("export ")]
    script = "\n".join([*exports, f"{command.text} {more}"])
    rig.say(f"$ {command.text}")
    command.check(rig.run("bash", "-ec", script, code=command.code, cwd=TOP, seconds=BUILD_SECONDS).output)


@pytest.mark.gate
def test_the_first_steps(rig: Rig) -> None:
    dev, tests = commands("Start")
    assert tests.text == "cargo test --workspace", "the gate runs this command in a step of its own"

    nodes = rig.start("dev", *dev.text.split(), cwd=TOP)
    nodes.wait_for_output("^ready: ", BUILD_SECONDS)
    for command in commands("Get, put and cas"):
        type_line(rig, command)
    nodes.stop()


@pytest.mark.parametrize("count", [pytest.param(1, marks=pytest.mark.gate), 20])
def test_the_rollback(rig: Rig, count: int) -> None:
    nodes = rig.start("dev", rig.kv_server, "dev", "--enable-faults", "--data", rig.folder)
    nodes.wait_for_output("^ready: ")
    for _ in range(count):
        see_a_rollback(rig)
    nodes.stop()


@pytest.mark.gate
def test_the_fault_tests(rig: Rig) -> None:
    for command in commands("Test it"):
        draws_a_seed = command.text.startswith("jepsen-tests run ")
        type_line(rig, command, f"--seed {rig.seed} --out {rig.folder}" if draws_a_seed else "")
