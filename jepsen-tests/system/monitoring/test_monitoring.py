"""Runs a real Prometheus with each scrape configuration of this folder against three nodes with TLS.

Usage: check.py FOLDER-OF-PROGRAMS. Needs prometheus, openssl and curl. PORTS is the first of 20 ports on loopback.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
PORTS = int(os.environ.get("PORTS", "25400"))
NODES = (1, 2, 3)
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


def run(*command: str | Path, data: bytes = b"") -> str:
    done = subprocess.run(command, input=data, capture_output=True, check=False, timeout=60)
    if done.returncode != 0:
        raise OSError(f"{command[0]} ended with {done.returncode}: {done.stderr.decode()}")
    return done.stdout.decode()


def start(stack: ExitStack, name: str, *command: str | Path) -> subprocess.Popen[bytes]:
    """Starts a process that ends with `stack`."""
    with Path(f"{name}.log").open("wb") as log:
        process = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
    stack.callback(process.kill)
    return process


def wait_for(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 90
    error = None
    while time.monotonic() < deadline:
        try:
            if holds():
                return
        except OSError as failure:
            error = failure
        time.sleep(0.2)
    sys.exit(f"FAILED: waited in vain for {what} (last error: {error})")


def make_certificates() -> None:
    """Makes an authority, and certificates for the nodes, the user root and Prometheus. They last for 30 days."""
    new = ["openssl", "req", "-x509", "-days", "30", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    run(*new, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.crt")
    signed = [*new, "-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE"]
    signed += ["-addext", "subjectAltName=IP:127.0.0.1"]
    for name in ("server", "root", "prometheus"):
        run(*signed, "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt")


class Cluster:
    """Three nodes with a key, TLS, client certificates, users and backups."""

    def __init__(self, stack: ExitStack, programs: Path) -> None:
        make_certificates()
        run(programs / "kv-server", "keygen", "--out", "cluster.key")
        run(programs / "kv-server", "keygen", "--out", "backup.key")
        members = ",".join(f"{node}={self.address(node)}" for node in NODES)
        self.nodes = {}
        for node in NODES:
            flags = f"""--id {node} --members {members} --data data{node} --key-file cluster.key
                --http {self.address(node)} --http-metrics {self.metrics_address(node)}
                --http-tls-cert server.crt --http-tls-key server.key --http-client-ca ca.crt
                --backup-to backups --backup-key-file backup.key"""
            self.nodes[node] = start(stack, f"node{node}", programs / "kv-server", "run", *flags.split())
        wait_for("the cluster", lambda: all(self.put(node, "root") for node in NODES))
        client = [str(programs / "kv-client"), "--endpoints", self.address(1), "--key-file", "cluster.key"]
        for command in ("user add root --no-password", "user grant-role root root", "auth enable"):
            run(*client, "--timeout", "30s", *command.split())

    @staticmethod
    def address(node: int) -> str:
        """Returns the address for members (UDP) and for clients (TCP)."""
        return f"127.0.0.1:{PORTS + node}"

    @staticmethod
    def metrics_address(node: int) -> str:
        return f"127.0.0.1:{PORTS + 10 + node}"

    def put(self, node: int, user: str) -> bool:
        """Writes a key over gRPC with the certificate of `user`. Returns whether that succeeded."""
        flags = f"""--silent --show-error --noproxy * --http2 --cacert ca.crt --cert {user}.crt --key {user}.key
            --header content-type:application/grpc --header grpc-timeout:2S --data-binary @-
            --dump-header - --output /dev/null https://{self.address(node)}/etcdserverpb.KV/Put"""
        return "grpc-status: 0" in run("curl", *flags.split(), data=PUT)


class Prometheus:
    """Prometheus with a configuration of this folder. Only the hosts and the intervals are replaced."""

    def __init__(self, stack: ExitStack, file: str, port: int) -> None:
        text = (HERE / file).read_text().replace("_interval: 15s", "_interval: 2s")
        for node in NODES:
            text = text.replace(f"node{node}:2379", Cluster.address(node))
            text = text.replace(f"node{node}:2381", Cluster.metrics_address(node))
        Path(file).write_text(text)
        shutil.copy(HERE / "alerts.yml", ".")
        self.address = f"127.0.0.1:{port}"
        flags = f"--config.file {file} --storage.tsdb.path {file}.data --web.listen-address {self.address}"
        start(stack, file, "prometheus", *flags.split())

    def get(self, path: str, **parameters: str) -> Any:
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30) as answer:
            return json.load(answer)["data"]

    def expect(self, query: str) -> None:
        """Waits until a query has a result that is a number."""

        def has_number() -> bool:
            return any(series["value"][1] != "NaN" for series in self.get("query", query=query)["result"])

        wait_for(query, has_number)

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

        wait_for(f"the alerts {names}", are_active)


def dashboard_queries() -> Iterator[str]:
    for panel in json.loads((HERE / "dashboard.json").read_text())["panels"]:
        for target in panel.get("targets", []):
            yield target["expr"].replace("$cluster", "kv-etcd").replace("$__rate_interval", "5m")


def selectors(query: str) -> list[str]:
    found = re.findall(r"\w+\{[^}]*\}", query)
    assert found, query
    return found


def check_queries(cluster: Cluster, prometheus: Prometheus) -> None:
    prometheus.expect("sum(up) == 3")
    # Rates need requests between two scrapes.
    for node in NODES:
        wait_for("a write", partial(cluster.put, node, "root"))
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


def check_failures(cluster: Cluster, prometheus: Prometheus) -> None:
    cluster.nodes[3].kill()
    prometheus.expect_alerts("KvNodeDown")
    prometheus.expect('ALERTS{alertname="KvMemberUnreachable", member="3"}')
    # The condition of the mixin's alert for members that are down.
    prometheus.expect("count(sum by (To) (rate(etcd_network_peer_sent_failures_total[10s])) > 0.01) == 1")

    cluster.nodes[2].kill()
    prometheus.expect_alerts("KvNodeDown", "KvNoLeader", "KvNoQuorum")
    prometheus.expect("etcd_server_has_leader == 0")
    assert not cluster.put(1, "root"), "a write without a quorum succeeded"
    prometheus.expect(f'increase(grpc_server_handled_total{{grpc_method="Put", grpc_code=~"{FAILURES}"}}[30s]) > 0')

    cluster.nodes[1].kill()
    prometheus.expect_alerts("KvNodeDown", "KvClusterDown")


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    programs = Path(sys.argv[1]).resolve()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        os.chdir(folder)
        try:
            cluster = Cluster(stack, programs)
            plain = Prometheus(stack, "prometheus.yml", PORTS + 18)
            with_tls = Prometheus(stack, "prometheus-tls.yml", PORTS + 19)
            for prometheus in (plain, with_tls):
                check_queries(cluster, prometheus)
            assert not cluster.put(1, "prometheus"), "the certificate of Prometheus can write keys"
            print("the queries of the dashboard, the rules and etcd's mixin find their series")
            check_failures(cluster, plain)
            print("the alerts tell one, two and three dead nodes apart")
        except BaseException:
            for log in sorted(Path().glob("*.log")):
                print(f"--- {log}", *log.read_text().splitlines()[-15:], sep="\n")
            raise


if __name__ == "__main__":
    main()
