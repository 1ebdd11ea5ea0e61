"""docs/tutorial.md, typed into one shell."""

import os
import re
import shlex

import pytest
from rig import TOP, Rig

pytestmark = [pytest.mark.gate, pytest.mark.namespaces]


def checked(line: str) -> str:
    """Returns a line that ends the shell unless it does what its comment says."""
    command, _, comment = line.partition(" # ")
    if code := re.match(r"exit code (\d+)", comment):
        return f'code=0; {command} || code=$?; [ "$code" = {code[1]} ]'
    if comment.startswith("prints "):
        return f'[ "$({command})" = {shlex.quote(comment.removeprefix("prints "))} ]'
    return command


def test_the_tutorial(rig: Rig) -> None:
    blocks = re.findall(r"^```sh\n(.*?)^```", (TOP / "docs/tutorial.md").read_text(), re.MULTILINE | re.DOTALL)
    script = "\n".join(checked(line) for block in blocks for line in block.splitlines())
    env = {"PATH": f"{rig.programs}:{os.environ['PATH']}"}
    rig.run("bash", "-exc", f"{script}\necho the end", env=env, says="the end", seconds=300)
