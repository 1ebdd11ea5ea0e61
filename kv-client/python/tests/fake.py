"""Nodes that answer as a test says, without a network."""

import asyncio
from unittest import mock

from kv_client import leftovers
from kv_client.contract import SEQUENCE_WINDOW
from kv_client.rpc.errors import Code, MethodError, Outcome, RpcError
from kv_client.rpc.params import Params


class Nodes:
    """Each address is a node of one cluster. `manner` is called before each request, and may raise or wait."""

    def __init__(self, test):
        self.calls, self.sessions, self.nonces, self.writes = [], set(), {}, {}
        self.waiting, self.has_quorum, self.connecting = set(), True, 0
        self.lifetime_ms = 86_400_000
        self.manner = lambda method, argument: None
        patched = mock.patch("kv_client.nodes.Peer", lambda key: self)
        patched.start()
        test.addCleanup(patched.stop)
        # Sessions of other nodes must not be closed here, nor these elsewhere.
        leftovers.OWNERS.clear()
        test.addCleanup(leftovers.OWNERS.clear)

    async def bind(self, address, family):
        return self

    async def connect(self, address):
        await asyncio.sleep(self.connecting)
        return Connection(self)

    def close(self):
        for answer in self.waiting:
            answer.cancel()

    def count(self, method):
        return len([name for name, _ in self.calls if name == method])

    # --- methods -----------------------------------------------------------------------------------------------------

    def open_session(self, argument):
        session = self.nonces.get(argument["n"])
        if session not in self.sessions:
            session = self.nonces[argument["n"]] = len(self.calls)
            self.sessions.add(session)
        return {"s": session, "c": 1, "x": self.lifetime_ms}

    def close_session(self, argument):
        self.sessions.discard(argument["s"])

    def write(self, argument):
        if argument["s"] not in self.sessions:
            raise MethodError("sx")
        assert argument["f"] <= argument["q"] < argument["f"] + SEQUENCE_WINDOW
        revision = self.writes.setdefault((argument["s"], argument["q"]), len(self.writes) + 1)
        return {"r": {"c": {"r": revision, "x": False}}}

    def resolve(self, argument):
        return {"s": self.write(argument)["r"]} if argument["s"] in self.sessions else {"u": "x"}

    def reaches_quorum(self, argument):
        return self.has_quorum

    def get(self, argument):
        return {"r": len(self.writes), "a": "l"}

    def read(self, argument):
        return {"k": [], "n": 0, "r": len(self.writes), "c": 1, "a": "l"}

    async def changes(self, argument):
        await asyncio.sleep(argument["w"] / 1000)
        return {"c": [], "r": argument["r"]["r"], "u": 1}


class Connection:
    ended, peer_drains, large, incoming = None, False, (), ()
    theirs = Params(0, 0, calls_max=8192)

    def __init__(self, nodes):
        self.nodes = nodes

    @property
    def heard(self):
        return asyncio.get_running_loop().time()

    def ping(self):
        pass

    async def call(self, name, argument, timeout, meta=None):
        answer = asyncio.ensure_future(self._answer(name[len("kv.") :], argument))
        self.nodes.waiting.add(answer)
        try:
            await asyncio.wait([answer], timeout=timeout)
            if answer.cancelled():
                raise RpcError(Code.CONNECTION_LOST, Outcome.UNKNOWN, "closed")
            if answer.done():
                return answer.result()
            raise RpcError(Code.TIMEOUT, Outcome.UNKNOWN)
        finally:
            answer.cancel()
            self.nodes.waiting.discard(answer)

    async def _answer(self, method, argument):
        self.nodes.calls.append((method, argument))
        for step in (self.nodes.manner, lambda method, argument: getattr(self.nodes, method)(argument)):
            answer = step(method, argument)
            if asyncio.iscoroutine(answer):
                answer = await answer
        return answer
