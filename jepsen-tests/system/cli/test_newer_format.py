"""Snapshots of a version that does not exist yet (docs/guides/upgrade.md)."""

import pytest
from rig import Rig

pytestmark = pytest.mark.gate

RESTORE = ["restore", "--id=1", "--members=1=127.0.0.1:7301", "--data=data"]


def crc32c(data: bytes) -> bytes:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)
    return (crc ^ 0xFFFFFFFF).to_bytes(4, "big")


def snapshot(header_level: int, head_level: int) -> bytes:
    """Returns the beginning of a snapshot whose head is the CBOR of {"?": 0, "x": {"l": head_level}}."""
    head = b"\xa2a?\x00ax\xa1al" + bytes([head_level])
    length = len(head).to_bytes(4, "big")
    return b"raftsnp" + bytes([2 + header_level]) + length + crc32c(length + head) + head


@pytest.mark.parametrize("command", [["verify"], RESTORE], ids=["verify", "restore"])
def test_a_newer_snapshot_is_told_from_a_damaged_one(rig: Rig, command: list[str]) -> None:
    server = rig.programs / "kv-server"
    (rig.folder / "first").write_bytes(snapshot(23, 23))
    assert not rig.run(server, *command, "first", code=1, says="reads format level 23").says("damaged")
    (rig.folder / "second").write_bytes(snapshot(23, 7))
    assert not rig.run(server, *command, "second", code=1, says="damaged").says("newer version")
