"""All clients of the move together, and what must hold for them at the end."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from etcd.client import Client
from etcd.load import Worker
from rig import eventually

from .connection import all_keys
from .history import RegisterClient, judge
from .sides import Side
from .watchers import Watcher, check_events
from .workers import BRIEF_KEYS, TTL, Abandoner, Batcher, Contender, Guarded, Keeper, Registrar, Session

LEASED = b"app/leased"


class Traffic:
    """Clients that run from before the copy until after the switch."""

    def __init__(self, etcd: Side, ours: Side) -> None:
        self.rig = ours.rig
        self._sides = [etcd, ours]
        # One for each contender, one with a key, and one without.
        self._leases = [etcd.insist("LeaseGrant", {"TTL": TTL}).ID for _ in range(4)]
        etcd.insist("Put", {"key": LEASED, "lease": self._leases[2]})
        self._before = all_keys(etcd.roots)
        revision = self._before.header.revision

        alternating: list[Client] = [member for pair in zip(ours.roots, etcd.roots) for member in pair]
        self.watchers = [
            Watcher([*etcd.roots, *ours.roots], revision),
            Watcher([*ours.roots, *etcd.roots], revision),
            Watcher(alternating, revision, stay=0.5),
        ]
        known = self._known_sides = [etcd]
        self.guarded = Guarded()
        self.registrar = Registrar(Session(known, "root"))
        self._abandoner = Abandoner(Session(known))
        self._registers = [RegisterClient(Session(known)) for _ in range(3)]
        self._contenders = [Contender(Session(known), lease, self.guarded) for lease in self._leases[:2]]
        self._writers: list[Worker] = [*self._registers, Batcher(Session(known)), self._abandoner]
        self._keeper = Keeper(Session(known), self._leases)
        # The keeper is checked first: after its failure the leases end, and the lock rightly passes on.
        self._workers = [self._keeper, *self._writers, *self._contenders, self.registrar, *self.watchers]
        for worker in self._workers:
            worker.start(self.rig)

    def stop(self) -> None:
        for worker in self._workers:
            worker.stop()

    def add_our_addresses(self) -> None:
        """Lets the writers use our side too. Before it follows, it would take their writes as its own."""
        self._known_sides.append(self._sides[1])

    def wait(self, what: str, holds: Callable[[], object]) -> None:
        """Waits for a condition, and fails as soon as a client or a member has."""

        def checked() -> object:
            for side in self._sides:
                side.check()
            for worker in self._workers:
                if worker.failure:
                    raise worker.failure
            return holds()

        eventually(what, checked)

    def wait_for_writes(self) -> None:
        self._wait_for_progress("each writer is served", self._writers, 2)

    def wait_for_handovers(self) -> None:
        self._wait_for_progress("each contender gets the lock", self._contenders, 2)

    def wait_for_watchers(self, revision: int) -> None:
        self.wait(f"all watchers reach {revision}", lambda: all(it.revision >= revision for it in self.watchers))

    def finish(self) -> None:
        """Stops the clients, after all of them have worked with our side alone, and checks what they have seen."""
        ours = self._sides[1]
        self._wait_for_progress("each lease is renewed", [self._keeper], 20)
        self.wait_for_writes()
        self.wait_for_handovers()
        for worker in [*self._writers, *self._contenders]:
            worker.stop()

        kept = set(self._leases)
        # A grant whose answer was lost leaves a short lease without a key.
        self.wait("abandoned leases end", lambda: {it.ID for it in ours.insist("LeaseLeases", {}).leases} == kept)
        assert not ours.insist("Range", BRIEF_KEYS).kvs, "a key has outlived its lease"
        for lease in self._leases:
            assert ours.insist("LeaseTimeToLive", {"ID": lease}).grantedTTL == TTL
        after = all_keys(ours.roots)
        assert [key for key in after.kvs if key.key == LEASED] == [key for key in self._before.kvs if key.key == LEASED]
        self.wait_for_watchers(after.header.revision)
        self.stop()

        check_events(self._before.kvs, self.watchers, after)
        assert all(len(watcher.clusters) == 2 for watcher in self.watchers[::2]), "a watcher has seen only one side"
        events = self.watchers[0].events
        self.rig.say(f"{len(self.watchers)} watchers have the same {len(events)} events, which lead to the present keys")
        verdict = judge(self.rig, self._registers, events)
        self.rig.say(f"linearizable: {verdict['operations']} operations, {verdict['unknown']} of them with unknown outcomes")
        self.rig.say(f"the lock has changed hands {sum(it.progress for it in self._contenders)} times, with rising tokens")

    def _wait_for_progress(self, what: str, workers: Sequence[Worker], steps: int) -> None:
        goals = [worker.progress + steps for worker in workers]
        self.wait(what, lambda: all(worker.progress >= goal for worker, goal in zip(workers, goals)))
