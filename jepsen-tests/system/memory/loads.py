"""Bounded loads that fill a node with one kind of data each, until it refuses."""

from __future__ import annotations

import asyncio
import base64
import http.client
import json
import os
import re
import socket
from collections.abc import Callable, Iterable
from contextlib import ExitStack, closing
from typing import Any

from kv_client import AsyncClient, NotCommitted, Unavailable
from rig import PATIENCE, Failure, eventually

PREFIX = "fill/"
FULL = "of memory that this node has for them"
NO_WATCH = re.compile(rb"too many (watches|requests)")


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


ALL_KEYS = {"key": encoded(PREFIX.encode()), "range_end": encoded(b"g")}


class Loads:
    """Client of one node."""

    def __init__(self, http_address: str, address: str) -> None:
        self._http_address = http_address
        self._address = address
        self.key_count = 0

    def post(self, path: str, body: object) -> Any:
        with closing(http.client.HTTPConnection(self._http_address, timeout=PATIENCE)) as connection:
            connection.request("POST", f"/v3/{path}", json.dumps(body))
            return json.load(connection.getresponse())

    def count(self) -> int | None:
        """Returns the number of keys, unless the node cannot read them now."""
        answer = self.post("kv/range", ALL_KEYS | {"count_only": True})
        return int(answer.get("count", 0)) if "header" in answer else None

    def put(self, numbers: Iterable[int], key_size: int, value_size: int, lease: int = 0) -> bool:
        """Writes keys in one transaction. Returns false if the store is full, and repeats it after other errors."""
        value = encoded(os.urandom(value_size))
        keys = (encoded(f"{PREFIX}{number:09}".ljust(key_size, "k").encode()) for number in numbers)
        body = {"success": [{"request_put": {"key": key, "value": value, "lease": lease}} for key in keys]}

        def attempt() -> Any:
            answer = self.post("kv/txn", body)
            if "header" not in answer and FULL not in answer["message"]:
                raise Failure(answer["message"])
            return answer

        return "header" in eventually("a commit, or a full store", attempt, ignore=(Failure,))

    def keys(self, key_size: int, value_size: int, lease: int = 0) -> None:
        count = min(1000, 500_000 // (key_size + value_size))
        while self.put(range(self.key_count, self.key_count + count), key_size, value_size, lease):
            self.key_count += count
            assert self.key_count < 2_000_000, "no key is refused"

    def leased_keys(self) -> None:
        self.keys(45, 6, int(self.post("lease/grant", {"TTL": 3600})["ID"]))

    def versions(self, count: int, key_size: int, value_size: int) -> None:
        """Overwrites groups of existing keys in bursts. That is never refused for good."""
        for done in range(0, count, 100):
            first = done // 20_000 * 100
            assert self.put(range(first, first + 100), key_size, value_size)

    def leases(self) -> int:
        return self._until_refused(lambda kv: kv.grant(3600), FULL)

    def sessions(self) -> int:
        def abandon(kv: AsyncClient) -> Any:
            # The public methods would need a connection for each session.
            deadline = kv._deadline(None)
            return kv._ask("open_session", {"n": int.from_bytes(os.urandom(16), "big")}, deadline)

        return self._until_refused(abandon, "session")

    def _until_refused(self, request: Callable[[AsyncClient], Any], reason: str) -> int:
        """Repeats a request of the native protocol, and returns about how many have passed."""

        async def repeat() -> int:
            async with AsyncClient(self._address, timeout=PATIENCE / 4) as kv:
                for count in range(0, 100_000, 100):
                    for result in await asyncio.gather(*(request(kv) for _ in range(100)), return_exceptions=True):
                        if isinstance(result, (NotCommitted, Unavailable)) and reason in str(result):
                            return count
                        if isinstance(result, BaseException):
                            raise result
            raise Failure("nothing is refused")

        return asyncio.run(repeat())

    def send(self, held: ExitStack, path: str, messages: Iterable[object]) -> socket.socket:
        """Sends a request on a connection that stays open, and does not read the answer."""
        host, _, port = self._http_address.rpartition(":")
        connection = held.enter_context(socket.create_connection((host, int(port)), PATIENCE))
        body = "\n".join(map(json.dumps, messages))
        connection.sendall(f"POST /v3/{path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        return connection

    def watches(self, held: ExitStack) -> int:
        for count in range(0, 80_000, 100):
            keys = (encoded(b"idle/%01000d" % number) for number in range(count, count + 100))
            answer = http.client.HTTPResponse(self.send(held, "watch", ({"create_request": {"key": key}} for key in keys)))
            with answer:
                answer.begin()
                if answer.status != 200 or any(NO_WATCH.search(answer.readline()) for _ in range(100)):
                    return count
        raise Failure("no watch is refused")

    def unread_lists(self, held: ExitStack) -> None:
        for _ in range(100):
            self.send(held, "kv/range", [ALL_KEYS])
