"""A move from three members of etcd with TLS and users, under load. Each step loses its command and both leaders."""

from __future__ import annotations

import random
import time
import warnings
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from etcd.client import Refusal, WatchStream
from etcd.messages import ALL_KEYS, Fields, prefix
from rig import Certificates, Ended, Failure, Process, Rig, eventually

from . import rights
from .connection import fill, settled
from .sides import CONDITION_FAILED, DENIED, Etcd, Ours
from .traffic import Traffic
from .workers import password

# Number of keys in each of the ranges that one revision deletes. This store changes at most 4,096 by itself.
BULK_COUNT = 5_500
# Number of times that a step is begun, if it ends before it can be interrupted.
ATTEMPTS = 8
# Parts of the refusals that pass by themselves: a member of etcd has failed a request, or the node that was asked lags.
PASSING = ("127.0.0.1:", "has not caught up", "has no whole copy")
# Number of moves that are begun, if etcd's members diverge in each.
MOVES_MAX = 3


class EtcdDiverged(Exception):
    """The members of etcd differ from each other, so the move says nothing about this store.

    etcd 3.5.1 can get there by itself after `kill -9`, and then gives one lock to two holders.
    """


class Move:
    """Steps of the move, in their order."""

    def __init__(self, etcd: Etcd, ours: Ours) -> None:
        self.rig = ours.rig
        self.etcd = etcd
        self.ours = ours
        self.source = [*etcd.as_source("guest"), *etcd.login("root", password("root"))]

        for start in (b"bulk/followed/", b"bulk/compacted/"):
            fill(etcd.roots, start, BULK_COUNT, 100)
        # The first copy is then at this revision, and not of an empty store.
        etcd.insist("Compact", {"revision": etcd.revision()})
        rights.set_up(etcd)
        ours.leader()
        self.traffic = Traffic(etcd, ours)

    def run(self) -> None:
        for step in (self.copy, self.following, self.compaction, self.last_users, self.switch, self.abort, self.ready):
            try:
                step()
            except AssertionError:
                self.compare_members_of_etcd()
                raise
            # This cannot wait for a failure: a compaction removes the evidence, and etcd is gone in the end.
            self.compare_members_of_etcd()

        # The keys of etcd are fenced, so its members still agree.
        self.stop_etcd()
        self.finish()
        self.traffic.finish()

    def compare_members_of_etcd(self) -> None:
        self.etcd.check()
        self.etcd.start()
        if difference := self.etcd.disagreement():
            raise EtcdDiverged(difference)

    def copy(self) -> None:
        self.traffic.wait_for_handovers()
        report = self.retype("check", *self.source).json()
        assert report["keys"] >= 2 * BULK_COUNT and not report["findings"], report

        def start_again() -> None:
            self.ours.wipe()
            self.ours.start()

        def is_copying(source: Any) -> bool:
            return source["copied_keys"] is not None

        self.interrupt("copy", ["start", *self.source], is_copying, lambda source: source["has_copy"], start_again)
        self.traffic.add_our_addresses()
        self.retype("start", *self.source)
        self.verify()

    def following(self) -> None:
        self.check_refused_writes()
        self.etcd.insist("DeleteRange", prefix(b"bulk/followed/"))
        self.kill_leaders(self.ours.begin("verify"), self.leaders())
        self.traffic.wait_for_writes()
        self.verify()

        self.etcd.kill()
        self.check_reads_without_source()
        self.etcd.start()
        self.traffic.wait_for_writes()
        self.verify()
        self.rig.say("following: a large delete, both leaders killed, all of etcd killed")

    def compaction(self) -> None:
        self.ours.kill()
        stopped_at = self.etcd.revision()
        self.etcd.insist("DeleteRange", prefix(b"bulk/compacted/"))
        fill(self.etcd.roots, b"bulk/kept/", BULK_COUNT, 100)
        rights.change_while_following(self.etcd)
        compacted = self.etcd.revision()
        self.traffic.wait_for_watchers(compacted)
        settled(self.etcd.roots, "Compact", {"revision": compacted})
        self.ours.start()
        self.verify()

        # The follower lacks the revisions in between, and must say so rather than skip them.
        self.ours.leader()
        self.traffic.wait("a watch of the gap is canceled", lambda: self.is_compacted(stopped_at + 1))
        self.traffic.wait_for_handovers()
        self.rig.say("compaction: the follower has copied again")

    def last_users(self) -> None:
        # A change of users behind the fence would halt the follower. It has to fetch these before it raises the fence.
        self.traffic.registrar.stop()
        rights.change_a_password(self.etcd)

    def switch(self) -> None:
        def abort() -> None:
            self.retype("switch", "--abort")

        def is_switching(source: Any) -> bool:
            return bool(source["state"] == "switching")

        self.interrupt("switching", ["switch"], is_switching, lambda source: source["state"] == "ready", abort)
        self.get_ready()

    def abort(self) -> None:
        leaders = self.leaders()
        revision = self.etcd.revision()
        assert self.ours.follow_status()["rev"] == revision
        with self.etcd.paused():
            command = self.ours.begin("switch", "--abort")
            self.traffic.wait("the abort is committed", lambda: self.ours.follow_status()["state"] == "following")
            assert self.ours.follow_status()["source"]["fenced"]
            self.kill_leaders(command, leaders)
        assert not self.retype("switch", "--abort").json()["source"]["fenced"]
        self.traffic.wait_for_writes()
        self.traffic.wait_for_handovers()
        assert not self.etcd.alarms()
        self.verify()
        self.rig.say("abort: interrupted and typed again; etcd takes writes, and is followed")

    def ready(self) -> None:
        self.traffic.wait("a contender keeps the lock", self.traffic.guarded.keep)
        self.get_ready()
        revision = self.etcd.revision()
        self.kill_leaders(self.ours.begin("switch"), self.leaders())
        self.get_ready()
        assert self.etcd.revision() == self.ours.follow_status()["rev"] == revision
        self.check_refused_writes()
        self.rig.say("ready: both leaders killed; the revision stands still")

    def stop_etcd(self) -> None:
        login: Fields = {"name": "forgetful", "password": rights.NEW_PASSWORD}
        self.token_of_etcd = self.etcd.insist("Authenticate", login).token
        self.last_revision = self.etcd.revision()

        *stopped, last = random.sample(self.etcd.ids, len(self.etcd.ids))
        self.etcd.kill(*stopped)
        self.check_unfinished(last)
        with self.etcd.paused():
            self.check_unfinished(last)
        self.etcd.kill()
        self.rig.say("--source-stopped is refused while one member runs without a quorum, and while it is paused")

    def finish(self) -> None:
        leader = self.ours.leader()
        command = self.ours.begin("switch", "--source-stopped")
        # This only varies the moment: before, during or after the commit.
        time.sleep(random.uniform(0, 0.05))
        command.kill()
        self.ours.kill(leader)
        self.ours.start()
        status = self.ours.must("switch", "--source-stopped").json()
        assert status["state"] == "independent", status
        assert status["switched"] == {"rev": self.last_revision, "forced": False}, status

        # The other contender has tried all the time.
        self.traffic.wait_for_writes()
        self.traffic.guarded.is_kept = False
        self.ours.kill(self.ours.leader())
        self.ours.start()
        rights.check(self.ours, self.traffic.registrar.users, self.token_of_etcd)
        self.rig.say(f"finish: independent after revision {self.last_revision}; users have their passwords and rights")

    def interrupt(
        self,
        step: str,
        arguments: list[str],
        is_within: Callable[[Any], bool],
        is_past: Callable[[Any], bool],
        go_back: Callable[[], None],
    ) -> None:
        """Types a command, and kills it and both leaders in the midst of a step. etcd is paused to hold the step."""

        def state() -> Any:
            status = self.ours.follow_status()
            return status["source"] and status["source"] | {"state": status["state"]}

        def has_begun(command: Process) -> bool:
            return not command.is_running() or bool((seen := state()) and (is_within(seen) or is_past(seen)))

        for _ in range(ATTEMPTS):
            leaders = self.leaders()
            command = self.ours.begin(*arguments)
            eventually(f"the step {step} begins", partial(has_begun, command), pause_max=0)
            with self.etcd.paused():
                seen = state()
                if seen and is_within(seen):
                    self.kill_leaders(command, leaders)
                    self.rig.say(f"{step}: the command and both leaders are killed")
                    return
            command.kill()
            self.rig.say(f"{step}: too late to interrupt it: {command.output()}")
            go_back()
        raise Failure(f"the step {step} was never seen")

    def leaders(self) -> tuple[int, int]:
        return self.etcd.leader(), self.ours.leader()

    def kill_leaders(self, command: Process, leaders: tuple[int, int]) -> None:
        """Kills a command and the two leaders with -9, and starts the leaders again."""
        command.kill()
        for side, leader in zip((self.etcd, self.ours), leaders):
            side.kill(leader)
            side.start()

    def retype(self, *arguments: str, code: int = 0) -> Ended:
        """Types a command once both sides have leaders. An election at etcd, or the lag, may still make it fail."""
        for _ in range(ATTEMPTS):
            self.leaders()
            ended = self.ours.follow(*arguments)
            if ended.code == code:
                return ended
            assert ended.code == DENIED and any(map(ended.says, PASSING)), f"follow {arguments[0]}: {ended}"
            self.rig.say(f"follow {arguments[0]} is typed again: {ended.stdout.strip()}")
        raise Failure(f"follow {arguments[0]} fails again and again")

    def verify(self) -> None:
        self.ours.wait_for_revision(self.etcd.revision())
        report = self.retype("verify").json()
        assert report["keys"] >= BULK_COUNT, report

    def get_ready(self) -> None:
        ended = self.retype("switch", code=CONDITION_FAILED)
        assert ended.json()["state"] == "ready" and ended.says("follow switch --source-stopped"), ended
        refusal = self.etcd.roots[self.etcd.leader() - 1].ask("Put", {"key": b"fenced"})
        assert isinstance(refusal, Refusal) and self.etcd.alarms(), refusal

    def check_refused_writes(self) -> None:
        writes: dict[str, Fields] = {
            "Put": {"key": b"refused"},
            "DeleteRange": ALL_KEYS,
            "Txn": {"success": [{"request_put": {"key": b"refused"}}]},
            "LeaseGrant": {"TTL": 600},
            "UserAdd": {"name": "refused", "password": "refused"},
        }

        def names_the_source() -> bool:
            answers = [node.ask(name, fields) for node in self.ours.roots for name, fields in writes.items()]
            assert all(isinstance(answer, Refusal) for answer in answers), answers
            return all(f"this cluster follows etcd at {self.etcd.urls()}" in answer.text for answer in answers)

        self.traffic.wait("each node refuses writes, and names the source", names_the_source)

    def check_reads_without_source(self) -> None:
        key = prefix(b"bulk/compacted/") | {"count_only": True}
        assert self.ours.insist("Range", key | {"serializable": True}).count == BULK_COUNT
        refusal = self.ours.roots[0].ask("Range", key)
        assert isinstance(refusal, Refusal), f"a linearizable read was not confirmed: {refusal}"
        assert self.ours.must("switch", code=DENIED).says("a switch needs the source")

    def is_compacted(self, revision: int) -> bool:
        stream = WatchStream(random.choice(self.ours.roots))
        stream.send(create_request=ALL_KEYS | {"start_revision": revision})
        try:
            while (answer := stream.receive()) is not None and not isinstance(answer, Refusal):
                assert not answer.events, f"a watch from {revision} has got {answer.events[0]}"
                if answer.canceled:
                    return bool(answer.compact_revision > revision)
            return False
        finally:
            stream.close()

    def check_unfinished(self, running: int) -> None:
        for flags in (["--source-stopped"], ["--force", "--yes"]):
            ended = self.ours.must("switch", *flags, code=DENIED)
            assert ended.says(f"still answers at {self.etcd.url(running)}."), ended


@pytest.mark.timeout(1200)
def test_move_under_load_and_faults(rig: Rig) -> None:
    # Without the checker, the scenario should end now and not after the move.
    rig.jepsen_tests()
    certificates = Certificates(rig, "root", "guest")
    key_file = rig.keygen()

    for number in range(1, MOVES_MAX + 1):
        # A killed process needs no sync.
        etcd = Etcd(rig, 3, name=f"move{number}-etcd", options={"unsafe-no-fsync": "true"}, certificates=certificates)
        etcd.prepare_for_kills()
        ours = Ours(rig, name=f"move{number}-node", certificates=certificates, key_file=key_file)
        # On a loaded machine, a page of keys can take longer than the default allows, and an election repeats the work.
        ours.options["round-trip"] = "400ms"

        move = Move(etcd.up(), ours.up())
        try:
            move.run()
            return
        except EtcdDiverged as difference:
            warnings.warn(f"move {number} is void, because the members of etcd differ: {difference}", stacklevel=1)
        finally:
            move.traffic.stop()
        etcd.wipe()
        ours.wipe()
    raise EtcdDiverged(f"the members of etcd differed in all {MOVES_MAX} moves; choose a later version with ETCD")
