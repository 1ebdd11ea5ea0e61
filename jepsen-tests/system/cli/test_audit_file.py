"""Tests an audit file that is a pipe."""

import fcntl
import json
import os

import pytest
from rig import Cluster, Rig


@pytest.mark.gate
def test_a_write_is_not_answered_before_its_line_is_written(rig: Rig) -> None:
    pipe = rig.folder / "audit"
    os.mkfifo(pipe)
    with os.fdopen(os.open(pipe, os.O_RDWR), "r+b", buffering=0) as shipper:
        cluster = Cluster(rig, 1, options={"audit-file": pipe}).up()
        cluster.kv("put", "first", "x")
        capacity = fcntl.fcntl(shipper, fcntl.F_GETPIPE_SZ)
        assert b'"first"' in shipper.read(capacity)
        shipper.write(b"." * capacity)

        cluster.kv("put", "held", "x", "--timeout=5s", code=6)
        cluster.kv("status", "--check", code=4, says="blocked audit file")

        assert len(shipper.read(capacity)) == capacity
        assert json.loads(shipper.readline())["changes"] == [{"event": "put", "key": "held"}]
        cluster.kv("put", "last", "x")
