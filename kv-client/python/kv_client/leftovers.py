"""Closes the sessions of clients that were never closed, which would otherwise stay on the servers for a day.

That happens when such a client is collected inside an event loop, when another one opens a session, or at exit.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import copy
import os
import weakref
from dataclasses import dataclass

from .nodes import Nodes, shared
from .pursuit import Pursuit, Tally, Unanswered
from .session import Session

GOODBYE = 1.0  # seconds for a node to take over the closing of a session: a busy one drops a request that is too late


@dataclass
class Owner:
    client: weakref.ref[object]
    process: int
    nodes: Nodes  # without connections, because those of the client belong to its event loop
    closing: asyncio.Task[None] | None = None


OWNERS: dict[Session, Owner] = {}


def track(client: object, session: Session, nodes: Nodes) -> None:
    """Notes a new session, which takes the place of the client's earlier one."""
    untrack(client)
    OWNERS[session] = Owner(weakref.ref(client, lambda _: _sweep()), os.getpid(), _unconnected(nodes))
    _sweep()


def untrack(client: object) -> None:
    for session, owner in OWNERS.copy().items():
        if owner.client() is client:
            OWNERS.pop(session, None)


def _unconnected(nodes: Nodes) -> Nodes:
    return Nodes([copy.copy(endpoint) for endpoint in nodes.endpoints], nodes.key_file)


def _sweep() -> None:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return
    for session, owner in OWNERS.copy().items():
        if owner.client() is None and (not owner.closing or owner.closing.cancelled()):
            owner.closing = shared(_close(session, owner))


def _is_unneeded(session: Session, owner: Owner) -> bool:
    return owner.process == os.getpid() and session.is_settled() and not session.has_shared_token


async def _close(session: Session, owner: Owner) -> None:
    if _is_unneeded(session, owner):
        # A later atexit handler may still write with the client.
        session.retire()
        request = {"c": session.cluster, "s": session.id}
        deadline = asyncio.get_running_loop().time() + GOODBYE
        with contextlib.closing(_unconnected(owner.nodes)) as nodes, contextlib.suppress(Unanswered):
            await Pursuit(nodes, "close_session", lambda: request, deadline, Tally()).run(lambda answer: answer)
    OWNERS.pop(session, None)


@atexit.register
def _close_all() -> None:
    unneeded = [(session, owner) for session, owner in OWNERS.copy().items() if _is_unneeded(session, owner)]

    async def close() -> None:
        await asyncio.gather(*(_close(session, owner) for session, owner in unneeded), return_exceptions=True)

    if unneeded:
        # Under gevent, another greenlet of this thread may be running a loop. The sessions then expire.
        with contextlib.closing(close()) as closing, contextlib.suppress(RuntimeError, OSError):
            asyncio.run(closing)
