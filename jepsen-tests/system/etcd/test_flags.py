"""Flags of etcd that people set on purpose."""

from __future__ import annotations

import base64
import json
import time

import pytest
from rig import Rig, eventually, flags, tools

from .authority import Authority
from .installation import Installation
from .programs import READY, Etcdctl, request

ROOT = "--user=root:secret"
MIB = 1 << 20


def with_users(member: Installation) -> Installation:
    for command in ("user add root:secret", "user add other:word", "auth enable"):
        member.ctl(*command.split())
    return member


def test_a_leader_may_pause_for_less_than_the_election_timeout(rig: Rig) -> None:
    members = Installation(rig, options={"election-timeout": 10_000}).up()
    members.wait_for_voters(3)
    leader = members.leader()
    term = members.status(leader)["raftTerm"]
    with members.paused(leader):
        assert members.attempt("put", "key", "value", node=leader % 3 + 1).code != 0
    members.wait_until_ready()
    assert (members.leader(), members.status(leader)["raftTerm"]) == (leader, term)

    members.kill(leader)
    members.wait_until_ready()


def test_values_of_the_largest_size_are_replicated_and_saved(rig: Rig) -> None:
    members = Installation(rig, options={"max-request-bytes": 10 * MIB}).up()
    members.wait_for_voters(3)
    value = base64.b64encode(bytes(range(256)) * (10 * MIB // 256 - 1)).decode()
    (rig.folder / "put").write_text(json.dumps({"key": "YQ==", "value": value}))

    def read(node: int) -> str:
        answer = request(rig, f"{members.url(node)}/v3/kv/range", "--data", '{"key":"YQ=="}').json()
        return str(answer["kvs"][0]["value"])

    members.kill(3)
    members.wait_until_ready()
    for node in (1, 2):
        request(rig, f"{members.url(node)}/v3/kv/put", "--data", "@put")
    members.up()
    assert all(read(node) == value for node in members.ids)

    members.ctl("snapshot", "save", "backup")
    members.wipe()
    members.use_etcd().unpack(rig.folder / "backup", *members.ids)
    members.use_ours().up()
    assert read(2) == value


def test_the_quota_stops_writes_until_there_is_room_and_the_alarm_is_disarmed(rig: Rig) -> None:
    members = Installation(rig, options={"quota-backend-bytes": 100_000}).up()
    members.ctl("put", "first", "x" * 60_000)
    metrics = request(rig, f"{members.url(1)}/metrics")
    metrics.expect(says="etcd_server_quota_backend_bytes 100000\n")
    members.client(2)("put", "second", "x" * 60_000, code=1, says="database space exceeded")
    members.stop()
    members.up().ctl("alarm", "list", node=3).expect(says="NOSPACE")
    members.client(3)("put", "small", "x", code=1, says="database space exceeded")
    request(rig, f"{members.url(1)}/health", code=22)
    request(rig, f"{members.url(3)}/metrics").expect(matches=r"etcd_mvcc_db_total_size_in_bytes 600\d\d\n")

    members.ctl("del", "first")
    members.ctl("alarm", "disarm")
    members.ctl("put", "second", "x" * 60_000)
    assert members.ctl("alarm", "list").stdout == ""


def test_an_operator_raises_and_disarms_an_alarm(rig: Rig) -> None:
    member = Installation(rig, 1).up()
    alarm = {"action": "ACTIVATE", "memberID": 7, "alarm": "CORRUPT"}
    request(rig, f"{member.url(1)}/v3/maintenance/alarm", "--data", json.dumps(alarm))
    member.client()("put", "key", "value", code=1, says="corrupt cluster")
    rig.run(rig.kv_client, "status", "--check", f"--endpoints={member.addresses[1]}", code=4)
    member.ctl("alarm", "disarm").expect(says="memberID:7 alarm:CORRUPT")
    member.ctl("put", "key", "value")


def test_a_store_that_is_above_a_new_quota_only_warns(rig: Rig) -> None:
    member = Installation(rig, 1).up()
    member.ctl("put", "first", "x" * 60_000)
    member.stop()
    member.options["quota-backend-bytes"] = 50_000
    member.up().ctl("put", "second", "x")
    member.processes[1].wait_for_output("above its quota")


@pytest.mark.parametrize("flag", ["--auth-token=jwt,priv-key=none,sign-method=RS512,ttl=3s", "--auth-token-ttl=3"])
def test_a_token_ends(rig: Rig, flag: str) -> None:
    name, _, value = flag[2:].partition("=")
    member = with_users(Installation(rig, 1, {name: value}).up())
    login = '{"name":"root","password":"secret"}'
    begun = time.monotonic()
    token = request(rig, f"{member.url(1)}/v3/auth/authenticate", "--data", login).json()["token"]
    read = [
        "curl",
        "--silent",
        f"{member.url(1)}/v3/kv/range",
        "--data",
        '{"key":"YQ=="}',
        "-H",
        f"Authorization: {token}",
    ]
    if name == "auth-token-ttl":
        # Each use would extend it.
        eventually("the time is over", lambda: time.monotonic() > begun + 10)
        rig.run(*read, says="invalid auth token")
    else:
        eventually("the token ends", lambda: rig.run(*read).says("invalid auth token"))
        assert time.monotonic() - begun > 2


def test_members_and_status_need_a_login_unless_old_clients_are_allowed(rig: Rig) -> None:
    member = with_users(Installation(rig, 1).up())
    for command in (["member", "list"], ["endpoint", "status"], ["alarm", "list"]):
        assert member.attempt(*command).says("user name is empty")
        member.ctl(*command, ROOT)
    member.stop()

    rig.start("old", *member.command(1), env={"KV_STRICT_AUTH": "false"}).wait_for_output(READY)
    member.ctl("member", "list")


def test_an_empty_password_is_none(rig: Rig) -> None:
    member = Installation(rig, 1).up()
    login = '{"name":"app","password":""}'
    request(rig, f"{member.url(1)}/v3/auth/user/add", "--data", login)
    with_users(member).ctl("user", "list", ROOT).expect(says="app")
    request(rig, f"{member.url(1)}/v3/auth/authenticate", "--data", login, code=22)


def test_a_watch_shows_no_value_from_before_a_compaction(rig: Rig) -> None:
    member = Installation(rig, 1).up()
    for value in ("first", "second", "third"):
        member.ctl("put", "key", value)
    member.ctl("compaction", 3)
    watch = rig.start("watch", tools.etcdctl(), f"--endpoints={member.url(1)}", "watch", "key", "--rev=3", "--prev-kv")
    watch.wait_for_output("third")
    assert watch.output().split() == ["PUT", "key", "second", "PUT", "key", "second", "key", "third"]


def test_unix_sockets_and_metrics_over_tls(rig: Rig) -> None:
    authority = Authority(rig)
    certificate, key = authority.issue("server", "IP:127.0.0.1,DNS:secure")
    tls = authority.client_flags("client")
    metrics = f"https://{rig.address()}"
    member = Installation(rig, 1, {"cert-file": certificate, "key-file": key, "trusted-ca-file": authority.certificate})
    member.options["listen-client-urls"] = f"{member.url(1)},unix://plain:0,unixs://secure:0"
    member.options["listen-metrics-urls"] = metrics
    # A socket that a killed member has left is no obstacle.
    member.up().kill()
    member.up()

    Etcdctl(rig, "--endpoints=unix://plain:0").write_and_read()
    request(
        rig, "--unix-socket", "secure:0", *tls, "https://secure/v3/kv/range", "--data", '{"key":"a2V5"}', says="kvs"
    )
    text = request(rig, *tls, f"{metrics}/metrics")
    text.expect(matches=r"^etcd_mvcc_put_total 1$").expect(matches=r'^etcd_server_id\{server_id="[0-9a-f]+"\} 1$')
    request(rig, *tls, f"{metrics}/v3/kv/range", "--data", '{"key":"a2V5"}', code=22)


def test_clients_need_an_allowed_name_and_must_not_be_revoked(rig: Rig) -> None:
    authority = Authority(rig)
    certificate, key = authority.issue("server")
    url = f"https://{rig.address()}"
    options = {"cert-file": certificate, "key-file": key, "trusted-ca-file": authority.certificate}
    member = Installation(rig, 1, options | {"client-crl-file": authority.revocations})
    member.options |= {"listen-client-urls": f"{member.url(1)},{url}", "client-cert-allowed-hostname": "app.test"}
    member.up()

    def gets_in(tls: list[str]) -> bool:
        return rig.run("curl", "--fail", *tls, f"{url}/v3/kv/range", "--data", '{"key":"YQ=="}', code=None).code == 0

    app = authority.client_flags("app", "DNS:app.test")
    assert gets_in(app)
    assert not gets_in(authority.client_flags("stranger", "DNS:other.test"))
    authority.revoke("app")
    eventually("the client is out", lambda: not gets_in(app))
    assert gets_in(authority.client_flags("successor", "DNS:app.test"))


def test_a_certificate_of_its_own_lasts(rig: Rig) -> None:
    url = f"https://{rig.address()}"
    member = Installation(rig, 1, {"auto-tls": "true"})
    member.options["listen-client-urls"] = f"{member.url(1)},{url}"
    member.up().stop()
    (rig.folder / "pinned").write_bytes((member.data(1) / "fixtures/client/cert.pem").read_bytes())
    member.up()
    Etcdctl(rig, *flags({"endpoints": url, "cacert": "pinned"})).write_and_read()


def test_each_line_of_the_log_is_json(rig: Rig) -> None:
    member = Installation(rig, 1, {"log-format": "json", "snapshot-count": 10}).up()
    process = member.processes[1]
    process.wait_for_output(READY)
    member.stop()
    lines = [json.loads(line) for line in process.output().splitlines()]
    assert {"level": "info", "msg": READY}.items() <= next(line for line in lines if line["msg"] == READY).items()
