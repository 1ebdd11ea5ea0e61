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
    # Lines that the README shows below it.
    output: list[str]

    def check(self, printed: str, exact: bool = False) -> None:
        """Checks that the lines were printed in this order, where `...` stands for any text.

        Numbers among words may differ, unless `exact` is set.
        """
        rest = iter(printed.splitlines())
        for line in self.output:
            pattern = re.escape(line).replace(r"\.\.\.", ".*")
            if not exact and not line.isdigit():
                pattern = re.sub(r"\d+", r"\\d+", pattern)
            assert any(re.fullmatch(pattern, it) for it in rest), f"`{self.text}` did not print {line!r}:\n{printed}"


def section(heading: str, page: str = "README.md") -> str:
    """Returns the text of the section with this heading."""
    return (TOP / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]


def code_block(language: str, heading: str, page: str = "README.md") -> str:
    """Returns the only block in this language that the section has."""
    blocks: list[str] = re.findall(rf"^```{language}\n(.*?)^```", section(heading, page), re.MULTILINE | re.DOTALL)
    [block] = blocks
    return block


def commands(heading: str, page: str = "README.md") -> list[Command]:
    """Returns the commands in the section with this heading."""
    found: list[Command] = []
    for kind, block in re.findall(r"^```(sh|console)\n(.*?)^```", section(heading, page), re.MULTILINE | re.DOTALL):
        for line in block.splitlines():
            if kind == "console" and not line.startswith("$ "):
                found[-1].output.append(line)
                continue
            text, _, comment = line.removeprefix("$ ").partition(" #")
            code = re.search(r"exit code (\d+)", comment)
            found.append(Command(text.strip(), int(code[1]) if code else 0, []))
    assert found, f"the section {heading!r} has no commands"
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
