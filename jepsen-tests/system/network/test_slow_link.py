"""Downloads that share a slow link, and need more memory than the node has for answers (kv-server/design/overload.md)."""

import random
from functools import partial

import pytest
from rig import Certificates, Cluster, Rig, eventually, tools

pytestmark = pytest.mark.namespaces(tools=[partial(tools.system, it) for it in ("curl", "openssl")])

DOWNLOAD_COUNT = 40
VALUE_SIZE = 900_000
# The link needs 12 s for this, which is longer than any connection may be stalled.
SLOW_SIZE = 6_000_000


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge"], ids=["http1", "http2"])
def test_downloads_over_a_slow_link_are_completed(rig: Rig, version: str, has_tls: bool) -> None:
    rig.run("ip", "link", "set", "lo", "mtu", 1500, "gso_max_size", 1500)
    certificates = Certificates(rig, "reader") if has_tls else None
    cluster = Cluster(rig, 1, options={"memory": "256MiB"}, certificates=certificates).up()
    value = random.randbytes(VALUE_SIZE)
    cluster.kv("put", "bundle", "-", stdin=value)

    curl: list[object] = ["curl", "-fsS", "--no-buffer", version, f"{cluster.url(1)}/kv/bundle"]
    if certificates:
        curl += ["--cacert", certificates.authority]
        curl += ["--cert", certificates.certificate("reader"), "--key", certificates.key("reader")]
    files = [rig.folder / f"download{number}" for number in range(DOWNLOAD_COUNT)]

    rig.run("tc", "qdisc", "add", "dev", "lo", "root", "tbf", "rate", "4mbit", "burst", "64k", "latency", "200ms")
    downloads = [rig.start(file.name, *curl, "--output", file) for file in files]
    eventually("the slow part", lambda: sum(file.stat().st_size for file in files if file.exists()) > SLOW_SIZE)
    rig.run("tc", "qdisc", "delete", "dev", "lo", "root")

    for download, file in zip(downloads, files, strict=True):
        download.wait()
        is_intact = file.read_bytes() == value
        assert is_intact
