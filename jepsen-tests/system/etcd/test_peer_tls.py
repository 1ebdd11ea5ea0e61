"""Members that have certificates, and no key file (docs/guides/from-etcd.md)."""

from __future__ import annotations

import re

import pytest
from rig import Rig, eventually

from .authority import Authority
from .certificate_cases import CA, ROOT, leaf
from .installation import Installation
from .pki import Issued


@pytest.fixture
def authority(rig: Rig) -> Authority:
    return Authority(rig)


@pytest.fixture
def members(rig: Rig, authority: Authority) -> Installation:
    """Three members with peer certificates, which have not started."""
    members = Installation(rig)
    members.with_tls = set(members.ids)
    members.own = {node: authority.peer_flags(f"peer{node}", common_name="peer") for node in members.ids}
    return members


def assert_locked_out(members: Installation, node: int, cause: str) -> None:
    """The other members serve, and the leader names the cause."""
    others = [it for it in members.ids if it != node]
    eventually("a write", lambda: members.attempt("put", "secret", "new", node=others[0]).code == 0)
    eventually(f"a log says {cause!r}", lambda: any(cause in members.processes[it].output() for it in others))
    assert members.attempt("put", "key", "value", node=node).code != 0
    assert not members.attempt("get", "secret", "--consistency=s", node=node).says("new")


@pytest.mark.gate
def test_members_restart_with_new_certificates(rig: Rig, members: Installation, authority: Authority) -> None:
    members.up().ctl("put", "key", "value")
    for node in members.ids:
        authority.issue(f"peer{node}")
        members.kill(node)
        assert members.up().value("key", node) == "value"
    assert not list(rig.folder.rglob("kv-cluster.key"))


@pytest.mark.parametrize("fault", ["authority", "common name", "address", "host name"])
def test_a_member_with_a_wrong_certificate_stays_out(
    rig: Rig, members: Installation, authority: Authority, fault: str
) -> None:
    members.up().wait_for_voters(3)
    members.stop()
    if fault == "authority":
        members.own[3] = Authority(rig, "other").peer_flags("peer3") | {"peer-trusted-ca-file": authority.certificate}
    elif fault == "common name":
        members.options["peer-cert-allowed-cn"] = "peer"
        authority.issue("peer3", common_name="client")
    elif fault == "address":
        authority.issue("peer3", "IP:198.18.0.9")
    else:
        members.options["peer-cert-allowed-hostname"] = "peer.test"
        for node in (1, 2):
            authority.issue(f"peer{node}", "IP:127.0.0.1,DNS:peer.test")
    members.start()
    assert_locked_out(members, 3, "certificate")


def test_a_refused_member_is_not_forced(rig: Rig, members: Installation) -> None:
    members.up().wait_for_voters(3)
    members.stop(3)
    members.own[3] = Authority(rig, "other").peer_flags("peer3") | {"force-new-cluster": "true"}
    members.start(3)
    members.processes[3].wait_for_output("--force-new-cluster waits .*certificate")
    assert_locked_out(members, 3, "certificate")


def test_a_running_member_is_out_when_it_is_revoked_and_in_with_a_new_certificate(
    members: Installation, authority: Authority
) -> None:
    members.options["peer-crl-file"] = authority.revocations
    members.up().wait_for_voters(3)
    authority.revoke("peer3")
    eventually("the member is out", lambda: members.attempt("put", "key", "value", node=3).code != 0)
    assert_locked_out(members, 3, "revoked")

    authority.issue("peer3")
    members.wait_until_ready()
    assert members.value("secret", 3) == "new"


def test_tls_is_turned_on_member_by_member(rig: Rig, authority: Authority) -> None:
    """The steps of etcd's manual: first the certificates, then the URLs."""
    members = Installation(rig).up()
    members.wait_for_voters(3)
    for node in members.ids:
        members.stop(node)
        members.own[node] = authority.peer_flags(f"peer{node}")
        members.up()
    for node in members.ids:
        members.with_tls.add(node)
        members.ctl("member", "update", members.member_id(node, node), f"--peer-urls={members.peer_url(node)}")
        members.stop(node)
        members.up()

    members.stop(3)
    members.with_tls.remove(3)
    members.own[3] = {}
    members.start(3)
    assert_locked_out(members, 3, "does not answer")


def test_members_with_their_own_certificates_form_a_cluster(members: Installation) -> None:
    members.own = {node: {"peer-auto-tls": "true"} for node in members.ids}
    members.up().kill(2)
    members.up().wait_for_voters(3)


def test_a_key_file_survives_the_kubelets_change_of_modes(rig: Rig, authority: Authority) -> None:
    member = Installation(rig, 1, authority.peer_flags("peer"))
    member.with_tls = {1}
    member.up().stop()
    (authority.folder / "kv-cluster.key").chmod(0o660)
    member.up()


AUTO_TLS = {"peer-auto-tls": "true", "peer-cert-file": None, "peer-key-file": None}
APPLICATIONS = "an application's certificate .* --peer-cert-allowed-cn"


@pytest.mark.gate
@pytest.mark.parametrize(
    ("of_clients", "options", "warning"),
    [
        pytest.param(ROOT, {}, APPLICATIONS, id="one authority"),
        pytest.param(Issued("root", None, CA, key=ROOT.key), {}, APPLICATIONS, id="renewed"),
        pytest.param(Issued("apps", ROOT, CA), {}, APPLICATIONS, id="intermediate"),
        pytest.param(Issued("root", None, CA), {}, None, id="two authorities"),
        pytest.param(ROOT, {"peer-cert-allowed-cn": "leaf"}, None, id="allowed name"),
        pytest.param(ROOT, AUTO_TLS, "--peer-auto-tls, any caller .* --peer-trusted-ca-file", id="auto"),
        pytest.param(ROOT, {"peer-trusted-ca-file": None}, "any caller .* --peer-trusted-ca-file", id="no authority"),
    ],
)
def test_a_member_warns_if_others_pass_as_members(
    rig: Rig, of_clients: Issued, options: dict[str, object], warning: str | None
) -> None:
    own = leaf(ROOT)
    (rig.folder / "own.pem").write_text(own.pem + own.key_pem())
    (rig.folder / "peers.pem").write_text(ROOT.pem)
    (rig.folder / "clients.pem").write_text(of_clients.pem)
    member = Installation(
        rig, 1, dict.fromkeys(["cert-file", "key-file", "peer-cert-file", "peer-key-file"], "own.pem")
    )
    member.with_tls = {1}
    member.own[1] = {
        "trusted-ca-file": "clients.pem",
        "peer-trusted-ca-file": "peers.pem",
        "listen-client-urls": f"{member.url(1)},https://{rig.address()}",
        **options,
    }

    log = member.up().processes[1].output()
    assert re.search(warning, log) if warning else "gets all rights" not in log
