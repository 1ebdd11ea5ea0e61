"""Reads the commands of the guides."""

import re

from rig import TOP


def blocks(guide: str, heading: str, language: str = "sh") -> list[str]:
    """Returns the code blocks between a heading of docs/guides/GUIDE.md and the next heading."""
    page = (TOP / f"docs/guides/{guide}.md").read_text()
    section = re.search(rf"^##+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", page, re.MULTILINE | re.DOTALL)
    assert section, f"{guide}.md has no heading {heading!r}"
    return re.findall(rf"^```{language}\n(.*?)^```", section[1], re.MULTILINE | re.DOTALL)
