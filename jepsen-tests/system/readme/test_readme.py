"""The sections "Start" and "Test it". deploy/test_compose.py types "Three containers"."""

import pytest
from rig import TOP, Rig

from .commands import BUILD_SECONDS, Command, commands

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


def test_the_fault_tests(rig: Rig) -> None:
    for command in commands("Test it"):
        draws_a_seed = command.text.startswith("jepsen-tests run ")
        type_line(rig, command, f"--seed {rig.seed} --out {rig.folder}" if draws_a_seed else "")
