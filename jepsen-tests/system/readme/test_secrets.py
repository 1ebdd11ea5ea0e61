"""The recipes of the manual that write secrets into files."""

import re

import pytest
from rig import TOP, Rig

# A command that prints a key, a snapshot or stored values, with a redirection of that output into a file.
REDIRECTED_SECRET = re.compile(
    r"(snapshot save|keygen|get secret|kv-client (get|export)|/dev/urandom|\bcat\b)[^\n]* > (?!/dev/)|openssl pkcs12"
)


@pytest.mark.gate
def test_no_recipe_leaves_a_secret_readable_to_others(rig: Rig) -> None:
    exposed = []
    for page in rig.run("git", "ls-files", "*.md", cwd=TOP).stdout.splitlines():
        for block in re.findall(r"^ *```sh\n(.*?)^ *```", (TOP / page).read_text(), re.MULTILINE | re.DOTALL):
            for found in REDIRECTED_SECRET.finditer(block):
                if not re.search(r"umask 077|mktemp -d", block[: found.end()]):
                    exposed.append(f"{page}: {found[0]}")
    assert not exposed
