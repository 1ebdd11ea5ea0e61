"""Reads the commands of the README."""

from __future__ import annotations

import re
from dataclasses import dataclass

from rig import TOP

# Time limit of a command that may have to build everything.
BUILD_SECONDS = 3600


@dataclass(frozen=True)
class Command:
    """A line for the shell. Its comment may name another exit code than 0."""

    text: str
    code: int


def commands(heading: str) -> list[Command]:
    """Returns the commands in the section with this heading."""
    section = (TOP / "README.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    found = []
    for block in re.findall(r"^```sh\n(.*?)^```", section, re.MULTILINE | re.DOTALL):
        for line in block.splitlines():
            text, _, comment = line.partition(" #")
            code = re.search(r"exit code (\d+)", comment)
            found.append(Command(text.strip(), int(code[1]) if code else 0))
    assert found, f"the section {heading!r} has no commands"
    return found
