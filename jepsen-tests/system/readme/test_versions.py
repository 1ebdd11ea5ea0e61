"""The versions of this project that the manual and the packages name."""

import re

import pytest
import tomllib
from rig import TOP, Rig

pytestmark = pytest.mark.gate

VERSION = tomllib.loads((TOP / "Cargo.toml").read_text())["workspace"]["package"]["version"]

# Three numbers that are not a part of an IP address. The group has the first two.
THREE_NUMBERS = re.compile(r"(?<!\d)(?<!\d\.)(\d+\.\d+)\.\d+(?!\.?\d)")

# Only these pages may name earlier versions. The last one tells authors of clients which methods only older clients use.
HISTORICAL = {"CHANGELOG.md", "docs/guides/upgrade.md", "kv-client/PROTOCOL.md"}


def test_the_manual_names_only_the_current_version(rig: Rig) -> None:
    # Versions of etcd and other projects differ from ours in their first two numbers.
    releases = re.findall(r"^## (\d+\.\d+)\.\d+", (TOP / "CHANGELOG.md").read_text(), re.MULTILINE)
    series = {*releases, VERSION.rpartition(".")[0]}

    pages = set(rig.run("git", "ls-files", "*.md", cwd=TOP).stdout.splitlines()) - HISTORICAL
    named = [
        (f"{page}:{number}", found[0])
        for page in sorted(pages)
        for number, line in enumerate((TOP / page).read_text().splitlines(), 1)
        for found in THREE_NUMBERS.finditer(line)
        if found[1] in series
    ]
    assert named, "the guides name at least the tags of the images"
    others = [f"{place}: {version}" for place, version in named if version != VERSION]
    assert not others, f"Cargo.toml has {VERSION}, and remarks on earlier versions belong in the upgrade guide"


def test_the_chart_and_the_python_package_have_the_current_version() -> None:
    chart = (TOP / "kv-server/chart/Chart.yaml").read_text()
    assert re.findall(r"^(?:version|appVersion): (.*)", chart, re.MULTILINE) == [VERSION, VERSION]

    package = tomllib.loads((TOP / "kv-client/python/pyproject.toml").read_text())
    assert package["project"]["version"] == VERSION
