"""The queue in which the candidates for a lock or an election take turns (kv-client/PROTOCOL.md, "Locks and elections").

Each candidate has the key `NAME/<id of its lease in hexadecimal>`, and the lowest create revision is first.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from .contract import KEY_SIZE_MAX, Bytes, key_range, to_key
from .items import Ask, Source
from .outcome import Compacted, Failure, Revision, Unavailable, is_denial
from .pages import PAGE_KEYS
from .transaction import of_key
from .waiting import At, Cursor
from .watch import RETRY_PAUSE, Wait, outlast_outages

NAME_SIZE_MAX = KEY_SIZE_MAX - len("/0123456789abcdef")


class Holder(NamedTuple):
    """Holder of a lock, or leader of an election."""

    key: bytes
    value: bytes
    """The value of the leader, or the description of the holder."""
    fencing_token: int
    """Create revision of the key. Each holder has a greater one than all before it."""
    mod_revision: Revision


class NotAcquired(Failure):
    """Another client held the lock, or led the election, for the whole time of `wait`."""

    def __init__(self, name: bytes, holder: Holder | None) -> None:
        by = f": {holder.value[:200].decode(errors='replace')!r}" if holder and holder.value else ""
        super().__init__(f"{name.decode(errors='replace')!r} is held by another client{by}")
        self.holder = holder
        """`None` if it has just left, or could not be read."""


class Blocked(NotAcquired):
    """A record such as `orders/17` counts as the holder of the lock `orders`, and no lease would ever end that."""

    def __init__(self, name: bytes, record: Holder) -> None:
        super().__init__(name, record)
        message = (
            f"the key {record.key.decode(errors='replace')!r} has no lease, and would hold the lock forever; "
            "choose a name that has no records below it"
        )
        self.args = (message,)


class Queue:
    """The candidates for one name. `read` calls `kv.read`."""

    def __init__(self, name: Bytes, read: Ask, wait: Wait) -> None:
        self.name = to_key(name, "name")
        if len(self.name) > NAME_SIZE_MAX:
            raise ValueError(f"name has {len(self.name)} bytes, more than the limit of {NAME_SIZE_MAX}")
        self.keys = key_range(self.name + b"/", None, None)
        self.read = read
        self._wait = wait

    def key(self, lease: int) -> bytes:
        return b"%b/%x" % (self.name, lease)

    async def candidates(self, values: bool, waits_behind: float = 0) -> tuple[list[Holder], At]:
        """Returns the candidates in their order, all at one revision. Without `values`, theirs are empty.

        Raises Blocked if a key without a lease was created before the revision `waits_behind`.
        """
        found: list[Holder] = []
        request = {"k": self.keys, "r": None, "n": PAGE_KEYS, "w": "v" if values else "k", "c": "l"}
        while True:
            page = await self.read(request)
            at = {"c": page["c"], "r": page["r"]}
            for item in page["k"]:
                # Other keys below the name, such as those of the lock `NAME/other`, do not count.
                if re.fullmatch(b"[0-9a-f]+", item["k"][len(self.name) + 1 :]):
                    found.append(Holder(item["k"], item.get("v") or b"", item["c"], Revision(item["m"])))
                    if item.get("l") is None and item["c"] < waits_behind:
                        raise Blocked(self.name, found[-1])
            if page.get("x") is None:
                return sorted(found, key=lambda it: (it.fencing_token, it.key)), at
            request = {**request, "k": {"f": page["x"], "t": self.keys["t"]}, "r": at}

    async def first(self) -> Holder | None:
        candidates, _ = await self.candidates(values=True)
        return candidates[0] if candidates else None

    async def predecessor(self, key: bytes, created: int) -> tuple[bytes | None, At]:
        """Returns the key before that of a candidate, or `None` if it is first. Raises Unavailable if it is gone."""
        candidates, at = await self.candidates(values=False, waits_behind=created)
        before = None
        for candidate in candidates:
            if (candidate.key, candidate.fencing_token) == (key, created):
                return before, at
            before = candidate.key
        raise lease_lost()

    async def until_first(self, key: bytes, created: int) -> None:
        """Waits until a candidate is first. Continues while no node answers.

        It watches only the key before its own, so the end of one lease wakes one candidate.
        """
        while True:
            try:
                before, at = await self.predecessor(key, created)
                if before is None:
                    return
                await self.until_changed(of_key(before), at)
                continue
            except Unavailable as error:
                if is_denial(error) or error.reason in ("lease_lost", "foreign_cluster"):
                    raise
            except Compacted:
                pass
            await asyncio.sleep(RETRY_PAUSE)

    async def until_gone(self, key: bytes, created: int) -> None:
        """Waits until the key of a holder is removed. Continues while no node answers."""
        while True:
            try:
                page = await self.read({"k": of_key(key), "r": None, "n": 1, "w": "k", "c": "l"})
                if [item["c"] for item in page["k"]] != [created]:
                    return
                await self.until_changed(of_key(key), {"c": page["c"], "r": page["r"]})
            except (Unavailable, Compacted):
                await asyncio.sleep(RETRY_PAUSE)

    async def until_changed(self, keys: Mapping[str, Any], after: At) -> None:
        await self._wait(Cursor(keys, after))


def lease_lost() -> Unavailable:
    return Unavailable("lease_lost", "not acquired: the lease or the key of this client was lost during the wait")


class Leaders(Source[Holder]):
    """The present leader, and then each other leader or value. There is always a next one."""

    def __init__(self, queue: Queue) -> None:
        super().__init__()
        self.revision = 0
        self._queue = queue
        self._last: Holder | None = None

    async def fetch(self) -> None:
        await outlast_outages(self, self._fetch_once)

    async def _fetch_once(self) -> None:
        try:
            candidates, at = await self._queue.candidates(values=True)
            self.revision = at["r"]
            if candidates and candidates[0] != self._last:
                self._last = candidates[0]
                self.waiting.append(candidates[0])
            else:
                # While there is a leader, the other candidates do not matter.
                await self._queue.until_changed(of_key(candidates[0].key) if candidates else self._queue.keys, at)
        except Compacted:
            await asyncio.sleep(RETRY_PAUSE)
        except Unavailable as error:
            # The next read finds the leader of the cluster that has taken over.
            if error.reason != "foreign_cluster":
                raise
