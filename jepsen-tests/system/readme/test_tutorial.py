"""docs/tutorial.md, typed into one shell."""

import os
import re

import pytest
from rig import TOP, Rig

from .commands import checked, must_succeed

pytestmark = [pytest.mark.gate, pytest.mark.namespaces]


def test_the_tutorial(rig: Rig) -> None:
    blocks = re.findall(r"^```sh\n(.*?)^```", (TOP / "docs/tutorial.md").read_text(), re.MULTILINE | re.DOTALL)
    script = "".join(must_succeed("\n".join(map(checked, block.splitlines()))) for block in blocks)
    env = {"PATH": f"{rig.programs}:{os.environ['PATH']}"}
    rig.run("bash", "-exc", f"{script}\necho the end", env=env, says="the end", seconds=300)
