"""The test suite that etcd3gw, a client of etcd, brings along, against three nodes."""

from rig import Cluster, Rig, tools


def test_etcd3gw_suite(rig: Rig, cluster: Cluster) -> None:
    server = {"TOOZ_TEST_ETCD_PORT": cluster.http_port(1), "TOOZ_TEST_HTTP_URL": cluster.url(1)}
    ended = rig.run(tools.python(), "-m", "unittest", "etcd3gw.tests.test_etcd3gw", env=server)
    # The suite skips its tests if it finds no server.
    assert not ended.says("skipped="), ended
