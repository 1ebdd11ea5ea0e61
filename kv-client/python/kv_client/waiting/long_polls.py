"""Calls that a node holds for many seconds.

Each is a single attempt on an open connection. After any failure, its caller sends an ordinary request, which finds
another node or the error within the client's timeout.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from ..nodes import Nodes, as_value, result_of, shared
from ..rpc.connection import Address, Connection

LONG_WAIT_MS = 10_000
ANSWER_TIME = 5.0  # seconds that the reply may take after that wait
PING_INTERVAL = 0.25  # seconds
MISSED_PINGS_MAX = 3  # They are counted, not timed: a pause of this process says nothing about the node.


class LongPolls:
    """The long polls of a client. All on one connection share the check that their node is alive."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._calls: dict[Connection, set[asyncio.Task[Any]]] = {}

    async def ask(self, method: str, request: Mapping[str, Any]) -> Mapping[str, Any] | None:
        """Returns the reply, or `None` if there is none."""
        address = None if self._nodes.is_closed else self._nodes.choose([])
        connection = self._nodes.connection(address) if address else None
        if not address or not connection:
            return None
        if connection not in self._calls:
            self._calls[connection] = set()
            self._check_later(address, connection, missed=0)
        calls = self._calls[connection]
        if len(calls) >= connection.theirs.calls_max // 2:
            return None  # The other half is for requests that do not wait.

        argument = {**request, "w": LONG_WAIT_MS}
        call = shared(as_value(lambda: connection.call(f"kv.{method}", argument, LONG_WAIT_MS / 1000 + ANSWER_TIME)))
        calls.add(call)
        try:
            await asyncio.wait([call])
        finally:
            calls.discard(call)
            call.cancel()
        reply = result_of(call)
        return reply if isinstance(reply, dict) else None

    def _check_later(self, address: Address, connection: Connection, missed: int) -> None:
        asyncio.get_running_loop().call_later(PING_INTERVAL, self._check, address, connection, connection.heard, missed)

    def _check(self, address: Address, connection: Connection, heard: float, missed: int) -> None:
        if not self._calls[connection]:
            del self._calls[connection]
        elif connection.heard > heard:
            self._check_later(address, connection, missed=0)
        elif missed < MISSED_PINGS_MAX:
            connection.ping()
            self._check_later(address, connection, missed + 1)
        else:
            self._nodes.is_silent(address)
            for call in self._calls.pop(connection):
                call.cancel()
