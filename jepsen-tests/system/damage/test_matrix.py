"""Each kind of file, damaged in four ways, on a running and on a stopped member. No trial may need a person."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest
from rig import Rig, eventually

from .members import VICTIM, Members

BLOCK_SIZE = 4096

# Pattern of each kind of file, and the position of the wanted one among its matches.
FILES = {
    "old-journal": ("JOURNAL.*", 0),
    "new-journal": ("JOURNAL.*", -1),
    "sync-mark": ("SYNCED", 0),
    "sled-db": ("sled/db", 0),
    "sled-conf": ("sled/conf", 0),
    "sled-snapshot": ("sled/snap.*", 0),
    "identity": ("files/identity", 0),
    "snapshot": ("files/*.snap*", 0),
    "index": ("files/index.tmp", 0),
    "lock": ("LOCK", 0),
    "ballast": ("BALLAST", 0),
    "fence": ("proxy", 0),
}


def used_offset(path: Path, random: Random) -> int:
    """Returns the offset of a byte other than zero, if there is one. Most of some files is only reserved."""
    content = path.read_bytes().rstrip(b"\0")
    offsets = (random.randrange(len(content)) for _ in range(10_000 if content else 0))
    return next((offset for offset in offsets if content[offset]), 0)


def flip_bit(path: Path, random: Random) -> None:
    offset = used_offset(path, random)
    with path.open("r+b") as file:
        byte = os.pread(file.fileno(), 1, offset) or b"\0"
        os.pwrite(file.fileno(), bytes([byte[0] ^ 1 << random.randrange(8)]), offset)


def zero_block(path: Path, random: Random) -> None:
    begin = used_offset(path, random) // BLOCK_SIZE * BLOCK_SIZE
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), bytes(min(BLOCK_SIZE, path.stat().st_size - begin)), begin)


def truncate(path: Path, random: Random) -> None:
    os.truncate(path, used_offset(path, random))


def delete(path: Path, _random: Random) -> None:
    path.unlink()


DAMAGES: dict[str, Callable[[Path, Random], None]] = {
    "bit": flip_bit,
    "block": zero_block,
    "truncated": truncate,
    "deleted": delete,
}
# A start removes the copy of the index.
TRIALS = [
    (kind, damage, state)
    for kind in FILES
    for damage in DAMAGES
    for state in ("running", "stopped")
    if (kind, state) != ("index", "running")
]


@pytest.mark.parametrize(("kind", "damage", "state"), TRIALS)
def test_a_single_damage_heals(rig: Rig, request: pytest.FixtureRequest, kind: str, damage: str, state: str) -> None:
    random = Random(f"{request.config.getoption('--seed')} {kind} {damage} {state}")
    members = Members(rig).up()
    members.fill()
    pattern, position = FILES[kind]

    with members.writing():
        if state == "stopped":
            members.stop(VICTIM)
        DAMAGES[damage](sorted(members.victim.glob(pattern))[position], random)
        if state == "running":
            wait_for_scrub(members)
            # The node may not have needed the file so far.
            members.kill(VICTIM)
        members.start(VICTIM)
        wait_for_scrub(members)

    members.check_writes()
    assert len(members.copies()) <= 2
    members.stop()
    rig.run(rig.kv_server, "inspect", members.victim, says="verified")


def wait_for_scrub(members: Members) -> None:
    """Waits until the victim has read all its data from the beginning, and all members are healthy."""
    seen: set[str] = set()

    def has_ended_two_passes() -> bool:
        members.check()
        metrics = members.rig.run("curl", "-fsS", f"{members.url(VICTIM)}/metrics").stdout.splitlines()
        times = [line for line in metrics if line.startswith("kv_scrub_completed_timestamp_seconds")]
        seen.add("".join(times))
        return len(seen) >= 3 and bool(times)

    eventually("two passes of the scrubber", has_ended_two_passes, pause_max=1)
    members.wait_until_healthy()
