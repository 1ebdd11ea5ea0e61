"""Reads the commands of the README."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass

from rig import TOP

# Time limit of a command that may have to build everything.
BUILD_SECONDS = 3600


@dataclass(frozen=True)
class Command:
    """A line for the shell. Its comment may name another exit code than 0."""

    text: str
    code: int


def lines(heading: str) -> list[str]:
    """Returns the lines for the shell in the section with this heading."""
    section = (TOP / "README.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    blocks = re.findall(r"^```sh\n(.*?)^```", section, re.MULTILINE | re.DOTALL)
    assert blocks, f"the section {heading!r} has no commands"
    return "".join(blocks).splitlines()


def commands(heading: str) -> list[Command]:
    """Returns the commands in the section with this heading."""
    found = []
    for line in lines(heading):
        text, _, comment = line.partition(" #")
        code = re.search(r"exit code (\d+)", comment)
        found.append(Command(text.strip(), int(code[1]) if code else 0))
    return found


def checked(line: str) -> str:
    """Returns a line that ends the shell unless it does what its comment says."""
    command, _, comment = line.partition(" # ")
    if code := re.match(r"exit code (\d+)", comment):
        return f'code=0; {command} || code=$?; [ "$code" = {code[1]} ]'
    if comment.startswith("prints "):
        return f'[ "$({command})" = {shlex.quote(comment.removeprefix("prints "))} ]'
    return command


def must_succeed(block: str) -> str:
    """Returns a block that ends `bash -e` if it fails. By itself, the shell ignores a failure before `&&`."""
    return f"{block.rstrip()}\n[ $? = 0 ]\n"
