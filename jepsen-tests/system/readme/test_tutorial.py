"""docs/tutorial.md, typed into one shell."""

import os
import re

import pytest
from rig import TOP, Rig

from .commands import checked

pytestmark = [pytest.mark.gate, pytest.mark.namespaces]


def test_the_tutorial(rig: Rig) -> None:
    blocks = re.findall(r"^```sh\n(.*?)^```", (TOP / "docs/tutorial.md").read_text(), re.MULTILINE | re.DOTALL)
    script = "\n".join(checked(line) for block in blocks for line in block.splitlines())
    env = {"PATH": f"{rig.programs}:{os.environ['PATH']}"}
    rig.run("bash", "-exc", f"{script}\necho the end", env=env, says="the end", seconds=300)
