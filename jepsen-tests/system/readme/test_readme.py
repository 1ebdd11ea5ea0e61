"""The commands of the README, and their output. deploy/test_compose.py has those for containers."""

import re
import sys
from textwrap import indent

import pytest
from rig import TOP, Rig, tools

from .commands import BUILD_SECONDS, Command, code_block, commands
from .rollback import see_a_rollback

pytestmark = [pytest.mark.namespaces, pytest.mark.timeout(BUILD_SECONDS)]

FIRST_STEPS = "Keys, watches and locks"
PROGRAMS = "From your program"
CLIENTS = "docs/guides/clients.md"


def type_line(rig: Rig, command: Command, more: str = "", exact: bool = False) -> None:
    """Types a command in a terminal that has the variables of the README."""
    exports = [line.text for line in commands(FIRST_STEPS) if line.text.startswith("export ")]
    script = "\n".join([*exports, f"{command.text} {more} 2>&1"])
    rig.say(f"$ {command.text}")
    command.check(rig.run("bash", "-ec", script, code=command.code, cwd=TOP, seconds=BUILD_SECONDS).output, exact)


def commented_output(code: str) -> list[str]:
    """Returns the output of an example, which is in the comments at the ends of its lines."""
    lines = re.findall(r"\S +(?://|#) (.*)", code)
    assert lines, f"this example shows no output:\n{code}"
    return lines


@pytest.mark.gate
def test_the_first_steps(rig: Rig) -> None:
    dev, tests = commands("Start")
    assert tests.text == "cargo test --workspace", "the gate runs this command in a step of its own"

    nodes = rig.start("dev", *dev.text.split(), cwd=TOP)
    nodes.wait_for_output("^ready: ", BUILD_SECONDS)
    for command in commands(FIRST_STEPS):
        type_line(rig, command, exact=True)
    nodes.stop()


@pytest.mark.gate
def test_the_rust_example(rig: Rig) -> None:
    code = code_block("rust", PROGRAMS)
    assert indent(code, "    ") in (TOP / "kv-client/examples/hello.rs").read_text()

    # With `--workspace`, the features are those of `cargo test --workspace`, whose build is reused.
    rig.run("cargo", "build", "--locked", "--workspace", "--example=hello", cwd=TOP, seconds=BUILD_SECONDS)
    rig.start("dev", rig.kv_server, "dev", "--data", rig.folder).wait_for_output("^ready: ")
    assert rig.run(TOP / "target/debug/examples/hello").stdout.splitlines() == commented_output(code)


@pytest.mark.gate
def test_the_python_and_curl_examples(rig: Rig) -> None:
    rig.start("dev", rig.kv_server, "dev", "--data", rig.folder).wait_for_output("^ready: ")

    library = {"PYTHONPATH": TOP / "kv-client/python"}
    code = code_block("python", PROGRAMS)
    python = rig.run(sys.executable, "-c", code, env=library)
    assert python.stdout.splitlines() == commented_output(code)

    call = code_block("python", "From Python", "rpc-core/README.md")
    rig.run(sys.executable, "-c", call, env=library, matches=r"\d+\.\d+\.\d+")

    for command in commands("curl", CLIENTS):
        type_line(rig, command)


@pytest.mark.namespaces(tools=[tools.node])
def test_the_examples_for_etcdctl_and_nodejs(rig: Rig) -> None:
    rig.start("dev", rig.kv_server, "dev", "--data", rig.folder).wait_for_output("^ready: ")

    _, *arguments = code_block("sh", "Go and Java", CLIENTS).split()
    rig.run(tools.etcdctl(), *arguments, says="OK")

    code = code_block("js", "Node.js", CLIENTS)
    (rig.folder / "hello.mjs").write_text(code)
    assert rig.run(tools.node(), "hello.mjs").stdout.splitlines() == commented_output(code)


@pytest.mark.parametrize("count", [pytest.param(1, marks=pytest.mark.gate), 20])
def test_the_rollback(rig: Rig, count: int) -> None:
    nodes = rig.start("dev", rig.kv_server, "dev", "--enable-faults", "--data", rig.folder)
    nodes.wait_for_output("^ready: ")
    for _ in range(count):
        see_a_rollback(rig)
    nodes.stop()


@pytest.mark.gate
def test_the_fault_tests(rig: Rig) -> None:
    for command in commands("A first run", "docs/guides/partition-tests.md"):
        draws_a_seed = command.text.startswith("jepsen-tests run ")
        type_line(rig, command, f"--seed {rig.seed} --out {rig.folder}" if draws_a_seed else "")
