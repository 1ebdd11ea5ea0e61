"""Tests the alert rules, and runs a real Prometheus with each scrape configuration against three nodes with TLS."""

from __future__ import annotations

import json
import re
import shutil
import urllib.parse
import urllib.request
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest
from rig import PATIENCE, TOP, Certificates, Cluster, Rig, eventually, tools

FILES = TOP / "kv-server/monitoring"
FAILURES = "Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"

# The series that the alerts and dashboards of etcd's mixin read, with the labels that they rely on.
MIXIN = [
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    'etcd_network_peer_received_bytes_total{From!=""}',
    'etcd_network_peer_round_trip_time_seconds_bucket{To!=""}',
    'etcd_network_peer_sent_bytes_total{To!=""}',
    'etcd_network_peer_sent_failures_total{To!=""}',
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_quota_backend_bytes",
    f'grpc_server_handled_total{{grpc_type="unary", grpc_code=~"{FAILURES}"}}',
    'grpc_server_handled_total{grpc_service="etcdserverpb.Lease", grpc_type="bidi_stream"}',
    'grpc_server_handled_total{grpc_service="etcdserverpb.Watch", grpc_type="bidi_stream"}',
    'grpc_server_handling_seconds_bucket{grpc_type="unary", grpc_method!="Defragment"}',
    'grpc_server_started_total{grpc_service="etcdserverpb.Lease", grpc_type="bidi_stream"}',
    'grpc_server_started_total{grpc_service="etcdserverpb.Watch", grpc_type="bidi_stream"}',
    'grpc_server_started_total{grpc_type="unary"}',
    "process_resident_memory_bytes",
]
# The gRPC frame of a PutRequest with the key `a` and the value `1`.
PUT = b"\x00\x00\x00\x00\x06\x0a\x01a\x12\x011"


@pytest.fixture
def cluster(rig: Rig) -> Cluster:
    """Three nodes with a key, TLS, client certificates, users, backups, a quota, and one key."""
    (rig.folder / "quotas.toml").write_text('"a" = { keys = 10 }')
    options = {"backup-to": "backups", "backup-key-file": rig.keygen("backup.key"), "quota-file": "quotas.toml"}
    certificates = Certificates(rig, "root", "prometheus")
    cluster = Cluster(rig, options=options, certificates=certificates, key_file=rig.keygen())
    for node in cluster.ids:
        cluster.node_options[node]["http-metrics"] = rig.address()
    cluster.up()

    eventually("a write at each node", lambda: all(put(cluster, node, "root") for node in cluster.ids))
    for command in ("user add root --no-password", "user grant-role root root", "auth enable"):
        cluster.kv(*command.split())
    return cluster


def put(cluster: Cluster, node: int, user: str) -> bool:
    """Writes a key over gRPC with the certificate of `user`. Returns whether that succeeded."""
    flags = f"""--silent --show-error --http2 --cacert ca.crt --cert {user}.crt --key {user}.key
        --header content-type:application/grpc --header grpc-timeout:2S --data-binary @-
        --dump-header - --output /dev/null {cluster.url(node)}/etcdserverpb.KV/Put"""
    return cluster.rig.run(tools.system("curl"), *flags.split(), stdin=PUT).says("grpc-status: 0")


class Prometheus:
    """Prometheus with a configuration from FILES. Only the hosts and the intervals are replaced."""

    def __init__(self, cluster: Cluster, file: str) -> None:
        rig = cluster.rig
        text = (FILES / file).read_text().replace("_interval: 15s", "_interval: 2s")
        for node in cluster.ids:
            text = text.replace(f"node{node}:2379", cluster.http[node])
            text = text.replace(f"node{node}:2381", str(cluster.node_options[node]["http-metrics"]))
        (rig.folder / file).write_text(text)
        shutil.copy(FILES / "alerts.yml", rig.folder)
        self.address = rig.address()
        flags = f"--config.file {file} --storage.tsdb.path {file}.data --web.listen-address {self.address}"
        rig.start("prometheus", tools.prometheus(), *flags.split())

    def get(self, path: str, **parameters: str) -> Any:
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(url, timeout=PATIENCE) as answer:
            return json.load(answer)["data"]

    def expect(self, query: str) -> None:
        """Waits until a query has a result that is a number."""

        def has_number() -> bool:
            return any(series["value"][1] != "NaN" for series in self.get("query", query=query)["result"])

        eventually(query, has_number)

    def rules(self) -> list[dict[str, Any]]:
        return [rule for group in self.get("rules")["groups"] for rule in group["rules"]]

    def expect_alerts(self, *names: str) -> None:
        """Waits until the conditions of exactly these alerts hold. alerts-test.yml tests when they then fire."""

        def are_active() -> bool:
            rules = self.rules()
            active = {rule["name"] for rule in rules if rule["alerts"]}
            # These depend on the machine and on how long the test has run.
            active -= {"KvSlowDisk", "KvDiskLow", "KvManyElections", "KvUnknownOutcomes", "KvMemberUnreachable"}
            active.discard("KvBackupFailing")
            return all(rule["health"] == "ok" for rule in rules) and active == set(names)

        eventually(f"the alerts {names}", are_active)


def dashboard_queries() -> Iterator[str]:
    for panel in json.loads((FILES / "dashboard.json").read_text())["panels"]:
        for target in panel.get("targets", []):
            yield target["expr"].replace("$cluster", "kv-etcd").replace("$__rate_interval", "5m")


def selectors(query: str) -> list[str]:
    found = re.findall(r"\w+\{[^}]*\}", query)
    assert found, query
    return found


def test_alert_rules(rig: Rig) -> None:
    promtool = tools.prometheus().with_name("promtool")
    rig.run(promtool, "check", "rules", FILES / "alerts.yml")
    rig.run(promtool, "test", "rules", FILES / "alerts-test.yml")


@pytest.mark.parametrize("file", ["prometheus.yml", "prometheus-tls.yml"])
def test_all_queries_find_their_series(cluster: Cluster, file: str) -> None:
    prometheus = Prometheus(cluster, file)
    prometheus.expect("sum(up) == 3")
    # Rates need requests between two scrapes.
    for node in cluster.ids:
        eventually("a write", partial(put, cluster, node, "root"))
    for series in MIXIN:
        prometheus.expect(f"count(count by (instance) ({series})) == 3")
    for query in dashboard_queries():
        prometheus.expect(query)
    for query in [*dashboard_queries(), *(rule["query"] for rule in prometheus.rules())]:
        for selector in selectors(query):
            prometheus.expect(selector)
    prometheus.expect("count(kv_keys == 1) == 3")
    prometheus.expect("count(kv_backup_revision > 0) == 1")
    prometheus.expect("count(kv_certificate_expiry_timestamp_seconds - time() > 29 * 86400 < 30 * 86400) == 6")
    prometheus.expect_alerts()
    assert not put(cluster, 1, "prometheus"), "the certificate of Prometheus can write keys"


def test_alerts_tell_one_two_and_three_dead_nodes_apart(cluster: Cluster) -> None:
    prometheus = Prometheus(cluster, "prometheus.yml")
    prometheus.expect("sum(up) == 3")
    prometheus.expect("count(kv_backup_revision > 0) == 1")
    prometheus.expect_alerts()

    cluster.kill(3)
    prometheus.expect_alerts("KvNodeDown")
    prometheus.expect('ALERTS{alertname="KvMemberUnreachable", member="3"}')
    # The condition of the mixin's alert for members that are down.
    prometheus.expect("count(sum by (To) (rate(etcd_network_peer_sent_failures_total[10s])) > 0.01) == 1")

    cluster.kill(2)
    prometheus.expect_alerts("KvNodeDown", "KvNoLeader", "KvNoQuorum")
    prometheus.expect("etcd_server_has_leader == 0")
    assert not put(cluster, 1, "root"), "a write without a quorum succeeded"
    prometheus.expect(f'increase(grpc_server_handled_total{{grpc_method="Put", grpc_code=~"{FAILURES}"}}[30s]) > 0')

    cluster.kill(1)
    prometheus.expect_alerts("KvNodeDown", "KvClusterDown")
