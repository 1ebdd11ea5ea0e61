"""Three members with the settings that installers give to etcd, and with nothing else."""

from __future__ import annotations

import re
from dataclasses import dataclass

import pytest
from rig import Ended, Process, Rig, eventually, flags, tools

from .authority import Authority
from .network import NUMBERS, Network
from .programs import TIMEOUTS

pytestmark = pytest.mark.namespaces


@dataclass(frozen=True)
class Installer:
    # Settings beyond those in COMMON, with spaces between them.
    settings: str
    # How etcd gets them: as `flags`, `variables` or `yaml`.
    form: str = "flags"
    # Options of `member add` if the members join one by one.
    joining: tuple[str, ...] | None = None
    host: str = "{ip}"
    scheme: str = "https"


COMMON = (
    "name=m{number} data-dir=data initial-advertise-peer-urls={scheme}://{host}:2380 "
    "advertise-client-urls={scheme}://{host}:2379 listen-peer-urls={scheme}://{ip}:2380 "
    "listen-client-urls={scheme}://{ip}:2379,{scheme}://127.0.0.1:2379"
)
ANY = "listen-peer-urls={scheme}://0.0.0.0:2380 listen-client-urls={scheme}://0.0.0.0:2379"
AUTH = "client-cert-auth=true peer-client-cert-auth=true"
POD = "m{number}.etcd.svc"
INSTALLERS = {
    "kubespray": Installer(
        f"{AUTH} metrics=basic election-timeout=5000 heartbeat-interval=250 initial-cluster-token=k8s_etcd proxy=off "
        "auto-compaction-retention=8 snapshot-count=100000",
        "variables",
    ),
    "kops": Installer(
        f"{AUTH} {ANY} logger=zap log-outputs=stdout enable-v2=false initial-cluster-token=kops "
        "strict-reconfig-check=true experimental-initial-corrupt-check=true",
        "variables",
        host=POD,
    ),
    "Pigsty": Installer(
        "initial-cluster-token=etcd election-timeout=1000 heartbeat-interval=100 quota-backend-bytes=17179869184 "
        "auto-compaction-mode=periodic auto-compaction-retention=24h logger=zap log-level=info log-format=json "
        "log-outputs=etcd.log enable-log-rotation=true",
        "yaml",
    ),
    "Autobase": Installer(
        f"{AUTH} initial-cluster-token=postgres election-timeout=5000 heartbeat-interval=1000 tls-min-version=TLS1.2 "
        "initial-election-tick-advance=false auto-compaction-retention=1",
        "variables",
    ),
    "Gardener": Installer(
        f"{AUTH} {ANY} metrics=basic snapshot-count=10000 enable-grpc-gateway=false quota-backend-bytes=8589934592 "
        "initial-cluster-token=etcd-cluster auto-compaction-mode=periodic auto-compaction-retention=30m auto-tls=false "
        "next-cluster-version-compatible=true",
        "yaml",
        host=POD,
    ),
    "Kamaji": Installer(
        f"{AUTH} {ANY} initial-cluster-token=kamaji listen-metrics-urls=http://0.0.0.0:2381 snapshot-count=10000 "
        "auto-compaction-mode=periodic auto-compaction-retention=5m quota-backend-bytes=8589934592",
        host=POD,
    ),
    "kubeasz": Installer(
        "listen-client-urls=https://{ip}:2379,http://127.0.0.1:2379 initial-cluster-token=etcd-cluster-0 "
        "snapshot-count=50000 auto-compaction-retention=1 max-request-bytes=10485760 quota-backend-bytes=8589934592"
    ),
    "vitess-operator": Installer(
        f"{ANY} max-request-bytes=8388608 quota-backend-bytes=8589934592 auto-compaction-mode=revision "
        "auto-compaction-retention=1000",
        "variables",
        host=POD,
        scheme="http",
    ),
    "k0s": Installer(
        f"{AUTH} listen-client-urls=https://127.0.0.1:2379 advertise-client-urls=https://127.0.0.1:2379 "
        "tls-min-version=TLS1.2 log-level=info enable-pprof=false cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 "
        "auth-token=jwt,pub-key=jwt.pub,priv-key=jwt.key,sign-method=RS512,ttl=10m",
        joining=(),
    ),
    "OpenShift": Installer(
        f"{AUTH} {ANY} listen-client-urls=https://0.0.0.0:2379,unixs://{{ip}}:0 metrics=extensive logger=zap "
        "listen-metrics-urls=https://0.0.0.0:9978 experimental-initial-corrupt-check=true snapshot-count=10000",
        joining=("--learner",),
    ),
    "Talos": Installer(
        f"{AUTH} {ANY} auto-tls=false peer-auto-tls=false experimental-compact-hash-check-enabled=true "
        "experimental-initial-corrupt-check=true experimental-watch-progress-notify-interval=5s",
        joining=("--learner",),
    ),
    "RKE2": Installer(
        f"{AUTH} listen-peer-urls=https://127.0.0.1:2380,https://{{ip}}:2380 election-timeout=5000 logger=zap "
        "heartbeat-interval=500 listen-client-http-urls=https://127.0.0.1:2382 snapshot-count=10000 "
        "listen-metrics-urls=http://127.0.0.1:2381 experimental-watch-progress-notify-interval=5000000000",
        "yaml",
        joining=("--learner",),
    ),
}
# Keys of the YAML file that belong into its sections for TLS.
TLS_KEYS = ("cert-file", "key-file", "trusted-ca-file", "client-cert-auth", "auto-tls")


class Site:
    def __init__(self, rig: Rig, installer: Installer) -> None:
        self.installer = installer
        self.network = Network(rig)
        self.authority = Authority(rig)
        self.tls = self.authority.client_flags("client") if installer.scheme == "https" else []

    def fill(self, text: str, number: int) -> str:
        own = {"number": number, "ip": f"198.18.0.{number}"}
        return text.format(host=self.installer.host.format(**own), scheme=self.installer.scheme, **own)

    def peer_url(self, number: int) -> str:
        return self.fill("{scheme}://{host}:2380", number)

    def settings(self, number: int, listed: tuple[int, ...], state: str) -> dict[str, object]:
        words = self.fill(f"{COMMON} {self.installer.settings}", number).split()
        settings: dict[str, object] = {word.partition("=")[0]: word.partition("=")[2] for word in words}
        settings["initial-cluster"] = ",".join(f"m{it}={self.peer_url(it)}" for it in listed)
        settings["initial-cluster-state"] = state
        if self.tls:
            # A pod's certificate has its name, and not its address.
            host = self.fill("DNS:{host}" if self.installer.host == POD else "IP:{ip}", number)
            certificate, key = self.authority.issue(f"m{number}", f"{host},IP:127.0.0.1")
            files = {"cert-file": certificate, "key-file": key, "trusted-ca-file": self.authority.certificate}
            settings |= files | {f"peer-{name}": file for name, file in files.items()}
        return settings

    def start(self, number: int, listed: tuple[int, ...], state: str) -> Process:
        settings = self.settings(number, listed, state)
        if self.installer.form == "variables":
            variables = {f"ETCD_{name.upper().replace('-', '_')}": value for name, value in settings.items()}
            return self.network.start(number, env=variables)
        if self.installer.form == "yaml":
            (self.network.rig.folder / f"m{number}/etcd.yml").write_text(as_yaml(settings))
            return self.network.start(number, "--config-file=etcd.yml")
        return self.network.start(number, *flags(settings))

    def ctl(self, number: int, *arguments: str) -> Ended:
        """Repeats a command on a machine until it succeeds."""
        is_local = "listen-client-urls=https://127.0.0.1:2379 " in self.installer.settings
        url = "https://127.0.0.1:2379" if is_local else self.fill("{scheme}://{host}:2379", number)
        command = ["etcdctl", f"--endpoints={url}", *self.tls, *arguments]
        return eventually(f"etcdctl {' '.join(arguments)} on m{number}", lambda: self.network.run(number, *command))


def as_yaml(settings: dict[str, object]) -> str:
    lines = [f"{name}: {value}" for name, value in settings.items() if name.removeprefix("peer-") not in TLS_KEYS]
    for section, prefix in (("client", ""), ("peer", "peer-")):
        lines.append(f"{section}-transport-security:")
        lines += [f"  {key}: {settings[prefix + key]}" for key in TLS_KEYS if prefix + key in settings]
    return "\n".join(lines)


@pytest.mark.parametrize("name", INSTALLERS)
def test_a_cluster_forms_and_survives_a_restart(rig: Rig, name: str) -> None:
    site = Site(rig, INSTALLERS[name])
    joining = site.installer.joining
    starts = {
        it: (NUMBERS, "new") if joining is None else (NUMBERS[:it], "existing" if it > 1 else "new") for it in NUMBERS
    }
    members = []
    for number, (listed, state) in starts.items():
        added = ""
        if joining is not None and number > 1:
            added = site.ctl(1, "member", "add", f"m{number}", *joining, f"--peer-urls={site.peer_url(number)}").stdout
        members.append(site.start(number, listed, state))
        if added and joining:
            site.ctl(1, "member", "promote", re.findall(r"Member +(\w+)", added)[0])
    eventually("three voters", lambda: len(re.findall("started.*false", site.ctl(3, "member", "list").stdout)) == 3)
    site.ctl(3, "put", "key", "value")

    for member in members:
        member.kill()
    for number in (2, 3):
        site.start(number, *starts[number])
    site.ctl(2, "get", "key").expect(says="value")


def test_kops_reads_a_backup_on_unix_sockets(rig: Rig) -> None:
    site = Site(rig, INSTALLERS["kops"])
    site.start(1, (1,), "new")
    site.ctl(1, "put", "key", "saved")
    site.ctl(1, "snapshot", "save", "backup")

    clients, peers = "unixs://127.0.0.1:8002", "unixs://127.0.0.1:8003"
    identity = {"name": "restore", "initial-cluster": f"restore={peers}", "initial-advertise-peer-urls": peers}
    rig.run(tools.etcdutl(), "snapshot", "restore", "backup", "--data-dir=m2/data", *flags(identity))
    urls = {"listen-peer-urls": peers, "listen-client-urls": clients, "advertise-client-urls": clients}
    site.network.start(2, "--force-new-cluster", *flags(site.settings(2, (2,), "new") | identity | urls))
    read = [tools.etcdctl(), *TIMEOUTS, f"--endpoints={clients}", *site.tls, "--insecure-skip-tls-verify", "get", "key"]
    rig.run(*read, cwd=rig.folder / "m2", says="saved")
