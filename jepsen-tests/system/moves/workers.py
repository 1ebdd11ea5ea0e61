"""Clients that know the addresses of both sides: they write batches, keep leases, compete for a lock, and add users."""

from __future__ import annotations

import itertools
import random
import threading
import time
from collections.abc import Sequence

from etcd.client import Refusal
from etcd.load import Worker
from etcd.messages import Fields, Message, prefix
from rig import Failure

from .connection import Connection, is_passing, needs_login
from .sides import Side

# Beginning of the keys that the user `app` may read and write.
APP = "app/"
BRIEF_KEYS = prefix(b"app/brief/")
LOCK = b"app/lock"
# Time to live in seconds of a lease that is kept. It outlasts several requests that time out.
TTL = 30
# Pause in seconds after a refusal. Behind the fence, all clients would otherwise spin.
BACKOFF = 0.03
NOT_SENT = Refusal("UNAVAILABLE", "the login has failed")


def password(user: str) -> str:
    return f"password of {user}"


class Session:
    """Sends each request of a user to a random member of a side that it knows, and logs in when that is needed."""

    def __init__(self, known_sides: list[Side], user: str = "app") -> None:
        self._known_sides = known_sides
        self._user = user
        self._members: dict[Side, list[Connection]] = {}
        self._tokens: dict[Side, str] = {}

    def ask(self, name: str, fields: Fields, expected_code: str = "") -> Message | Refusal:
        """Fails the test if the request is refused for good, unless with `expected_code`."""
        side = random.choice(self._known_sides)
        if side not in self._members:
            self._members[side] = side.connect("guest")
        member = random.choice(self._members[side])
        if side not in self._tokens:
            login = member.ask("Authenticate", {"name": self._user, "password": password(self._user)})
            if isinstance(login, Refusal):
                # A follower has no users until it has a copy.
                time.sleep(BACKOFF)
                return NOT_SENT
            self._tokens[side] = login.token
        answer = member.ask(name, fields, self._tokens[side])
        if isinstance(answer, Refusal):
            if needs_login(answer):
                del self._tokens[side]
            if not is_passing(answer) and answer.code != expected_code:
                raise Failure(f"{name} at {side.name} {member.address}: {answer}")
            time.sleep(BACKOFF)
        return answer


class Caller(Worker):
    """Worker whose session chooses the members."""

    def __init__(self, session: Session) -> None:
        super().__init__([])
        self.session = session

    def answered(self, name: str, fields: Fields, expected_code: str = "") -> Message | None:
        answer = self.session.ask(name, fields, expected_code)
        return None if isinstance(answer, Refusal) else answer


class Batcher(Caller):
    """Writes groups of keys in transactions, and deletes ranges of them."""

    def step(self) -> None:
        group = b"app/batch/%d/" % random.randrange(8)
        request: Fields = {"success": [{"request_delete_range": prefix(group)}]}
        if random.random() < 0.7:
            keys = [b"%s%d" % (group, number) for number in random.sample(range(10), 3)]
            request = {"success": [{"request_put": {"key": key, "value": random.randbytes(20)}} for key in keys]}
        if self.answered("Txn", request):
            self.progress += 1


class Abandoner(Caller):
    """Makes keys with short leases, and never renews them."""

    def step(self) -> None:
        if lease := self.answered("LeaseGrant", {"TTL": 2}):
            put = {"key": b"app/brief/%d" % lease.ID, "lease": lease.ID}
            # The next member may belong to the other side, and the lease may end before one takes the key.
            if any(self.answered("Put", put, "NOT_FOUND") for _ in range(4)):
                self.progress += 1
                self._stopped.wait(0.2)


class Keeper(Caller):
    """Renews leases, none of which may ever end."""

    def __init__(self, session: Session, leases: Sequence[int]) -> None:
        super().__init__(session)
        self._leases = itertools.cycle(leases)

    def step(self) -> None:
        lease = next(self._leases)
        if answer := self.answered("LeaseKeepAlive", {"ID": lease}):
            if answer.TTL != TTL:
                raise Failure(f"the lease {lease} has ended: {answer}")
            self.progress += 1


class Guarded:
    """Resource that the lock protects. It notices two holders, and a fencing token that does not rise."""

    def __init__(self) -> None:
        self.holder: int | None = None
        # The holder keeps the lock while this is set.
        self.is_kept = False
        self._token = 0
        self._answer: Message = None
        self._mutex = threading.Lock()

    def enter(self, lease: int, token: int, answer: Message) -> None:
        with self._mutex:
            if self.holder is not None or token <= self._token:
                raise Failure(f"the lock, held by {self.holder} after\n{self._answer}goes to {lease} after\n{answer}")
            self.holder = lease
            self._token = token
            self._answer = answer

    def leave(self) -> None:
        """Has no effect while the holder must keep the lock."""
        with self._mutex:
            if not self.is_kept:
                self.holder = None

    def keep(self) -> bool:
        """Makes the holder keep the lock. Returns false if there is none."""
        with self._mutex:
            self.is_kept = self.holder is not None
            return self.is_kept


class Contender(Caller):
    """Takes the lock, which is a key with its lease, checks that it still has it, and gives it back."""

    def __init__(self, session: Session, lease: int, guarded: Guarded) -> None:
        super().__init__(session)
        self._lease = lease
        self._guarded = guarded
        # Revision at which the key was created, until it is certainly deleted.
        self._token: int | None = None

    def step(self) -> None:
        if self._token is None:
            self._acquire()
        elif self._guarded.holder == self._lease:
            self._hold()
        elif self.answered("Txn", self._if_created(self._token, {"request_delete_range": {"key": LOCK}})):
            self._token = None
            self.progress += 1

    def _acquire(self) -> None:
        request = self._if_created(0, {"request_put": {"key": LOCK, "lease": self._lease}})
        answer = self.answered("Txn", request | {"failure": [{"request_range": {"key": LOCK}}]})
        if not answer:
            return
        if answer.succeeded:
            self._token = answer.header.revision
        elif (found := answer.responses[0].response_range.kvs[0]).lease == self._lease:
            # The answer to an earlier attempt was lost.
            self._token = found.create_revision
        if self._token is not None:
            self._guarded.enter(self._lease, self._token, answer)

    def _hold(self) -> None:
        if answer := self.answered("Range", {"key": LOCK}):
            if [(key.lease, key.create_revision) for key in answer.kvs] != [(self._lease, self._token)]:
                raise Failure(f"{self._lease} has lost the lock with token {self._token}: {answer}")
            self._guarded.leave()

    @staticmethod
    def _if_created(revision: int, operation: Fields) -> Fields:
        return {"compare": [{"key": LOCK, "target": "CREATE", "create_revision": revision}], "success": [operation]}


class Registrar(Caller):
    """Adds a user every few seconds. Each one makes the follower read a snapshot."""

    def __init__(self, session: Session) -> None:
        super().__init__(session)
        # Names of those whose creation was confirmed.
        self.users: list[str] = []
        self._numbers = itertools.count()

    def step(self) -> None:
        name = f"user{next(self._numbers)}"
        if self.answered("UserAdd", {"name": name, "password": password(name)}):
            self.users.append(name)
            self._stopped.wait(5)
