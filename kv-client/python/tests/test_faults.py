"""Refusals, silence and misfortune, with nodes that do as they are told."""

import asyncio
import socket
import threading
import time
import unittest
from unittest import mock

import kv_client
from kv_client import AsyncClient, NotCommitted, OutcomeLost, OutcomeUnknown, Unavailable
from kv_client.rpc.errors import Code, MethodError, Outcome, RpcError
from kv_client.token import Token

from .fake import Connection, Nodes
from .virtual_time import in_virtual_time, now


def refuse(error):
    """A manner of nodes."""

    def manner(method, argument):
        raise error if isinstance(error, RpcError) else MethodError(error)

    return manner


async def one_by_one(method, argument):
    """A manner of nodes: writes that came together are answered one after the other."""
    await asyncio.sleep(argument.get("q", 0) / 500)


def hang(*methods):
    """A manner of nodes: these methods are not answered."""

    async def manner(method, argument):
        if method in methods:
            await asyncio.sleep(60)

    return manner


class Faults(unittest.TestCase):
    """In virtual time: the client decides by milliseconds, which a busy machine would shift."""

    def setUp(self):
        self.nodes = Nodes(self)
        self.kv = AsyncClient()

    @in_virtual_time
    async def test_a_node_that_is_busy_for_long_does_not_extend_the_timeout(self):
        self.nodes.manner = refuse({"b": {"w": 3_000}})
        begun = now()
        with self.assertRaises(Unavailable) as busy:
            await self.kv.get("k", timeout=0.5)
        self.assertEqual(busy.exception.reason, "busy")
        self.assertLess(now() - begun, 0.5)

    @in_virtual_time
    async def test_a_request_moves_on_from_a_standby(self):
        refusals = ["this cluster follows the cluster at a:1", "this cluster is fenced for a switch"]

        def standby(method, argument):
            if refusals:
                raise MethodError({"dn": {"w": refusals.pop()}})

        self.nodes.manner = standby
        await self.kv.put("k", "1")
        self.assertEqual((refusals, self.nodes.count("write")), ([], 1))

    @in_virtual_time
    async def test_every_endpoint_gets_its_turn(self):
        asked, connect = set(), self.nodes.connect
        self.nodes.connect = lambda address: asked.add(address) or connect(address)
        self.nodes.manner = refuse({"dn": {"w": "this cluster is fenced for a switch"}})
        with self.assertRaises(NotCommitted):
            await AsyncClient([f"127.0.0.1:{port}" for port in range(1, 11)]).put("k", "1")
        self.assertEqual(len(asked), 10)

    @in_virtual_time
    async def test_a_client_that_knows_only_a_standby_is_told_so_soon(self):
        self.nodes.manner = refuse({"dn": {"w": "this cluster follows the cluster at a:1"}})
        begun = now()
        with self.assertRaisesRegex(NotCommitted, "follows the cluster at a:1"):
            await self.kv.put("k", "1", timeout=60)
        self.assertLess(now() - begun, 2)

    @in_virtual_time
    async def test_writers_whose_session_has_expired_open_one_new_session(self):
        await self.kv.put("k", "1")
        self.nodes.sessions.clear()
        self.nodes.manner = one_by_one
        await asyncio.gather(*(self.kv.put(f"k/{number}", "") for number in range(30)))
        self.assertEqual(self.nodes.count("open_session"), 2)

    @in_virtual_time
    async def test_a_write_that_waited_for_a_session_says_so(self):
        self.nodes.manner = hang("open_session")
        opening = asyncio.ensure_future(self.kv.put("k", "1", timeout=0.6))
        await asyncio.sleep(0.1)
        with self.assertRaises(NotCommitted) as refused:
            await self.kv.put("k", "2", timeout=0.2)
        self.assertEqual(refused.exception.reason, "deadline")
        with self.assertRaises(NotCommitted):
            await opening

    @in_virtual_time
    async def test_a_watch_waits_for_longer_than_a_short_timeout(self):
        watch = await AsyncClient(timeout=0.2).watch("k")
        nothing = self.nodes.changes

        async def second_time(argument):
            answer = await nothing(argument)
            is_second = self.nodes.count("changes") > 1
            return {"c": [{"k": b"k", "i": {"v": b"1"}, "r": 9}], "r": 9, "u": 1} if is_second else answer

        self.nodes.changes = second_time
        self.assertEqual((await watch.__anext__()).revision, 9)

    @in_virtual_time
    async def test_a_listing_may_have_a_timeout_of_its_own(self):
        self.nodes.manner = hang("read")
        begun = now()
        with self.assertRaises(Unavailable):
            await self.kv.list("k", timeout=0.1)
        self.assertLess(now() - begun, 0.11)

    @in_virtual_time
    async def test_a_cancelled_write_leaves_its_token(self):
        async with AsyncClient() as kv:
            self.nodes.manner = hang("write")
            with self.assertRaises(asyncio.TimeoutError), self.assertLogs("kv_client", "WARNING") as said:
                await asyncio.wait_for(kv.put("k", "1"), 0.1)
            self.nodes.manner = hang()
            token = said.output[0].split()[-1]
            self.assertEqual(await kv.resolve(token), await kv.put("k", "1", token=token))

    @in_virtual_time
    async def test_a_close_that_is_cancelled_ends_the_connections(self):
        kv = AsyncClient()
        await kv.put("k", "1")
        self.nodes.manner = hang("close_session", "get")
        waiting = asyncio.ensure_future(kv.get("k"))
        await asyncio.sleep(0.02)
        with self.assertRaises(asyncio.TimeoutError):
            await asyncio.wait_for(kv.close(), 0.02)
        with self.assertRaisesRegex(RuntimeError, "the client was closed"):
            await asyncio.wait_for(waiting, 1)

    @in_virtual_time
    async def test_a_node_that_refuses_is_not_called_silent(self):
        self.nodes.manner = refuse(RpcError(Code.FORBIDDEN, Outcome.NOT_EXECUTED, "not this client"))
        with self.assertRaisesRegex(Unavailable, "no node served .*FORBIDDEN .*: not this client"):
            await self.kv.get("k")
        self.nodes.manner = hang("get")
        with self.assertRaisesRegex(Unavailable, r"no node answered in time \(tried [^)]*\)$"):
            await self.kv.get("k", timeout=0.1)

    @in_virtual_time
    async def test_an_error_of_a_newer_version_is_not_definite(self):
        for error in ("new", {"new": {}}, {"b": {}}, {"b": None}, {"t": {}}, {}, [], None):
            self.nodes.manner = lambda method, argument, error=error: (
                refuse(error)(method, argument) if method == "write" else None
            )
            with self.subTest(error), self.assertRaises(OutcomeUnknown):
                await self.kv.put("k", "1", timeout=0.1)

    @in_virtual_time
    async def test_a_request_stays_with_a_node_that_can_serve_it(self):
        await self.kv.put("k", "1")
        self.nodes.manner = hang("write", "get")
        for has_quorum, method, ask, seconds, copies in (
            (True, "write", lambda seconds: self.kv.put("k", "1", timeout=seconds), 2.5, 1),
            (False, "write", lambda seconds: self.kv.put("k", "1", timeout=seconds), 1.5, 2),
            (True, "get", lambda seconds: self.kv.get("k", timeout=seconds), 2.5, 2),
            (True, "get", lambda seconds: self.kv.get("k", timeout=seconds), 1.1, 1),
        ):
            with self.subTest(method, has_quorum=has_quorum, seconds=seconds):
                self.nodes.has_quorum, before = has_quorum, self.nodes.count(method)
                with self.assertRaises((OutcomeUnknown, Unavailable)):
                    await ask(seconds)
                self.assertEqual(self.nodes.count(method) - before, copies)

    @in_virtual_time
    async def test_a_client_that_was_busy_does_not_take_a_node_for_silent(self):
        await self.kv.put("k", "1")
        self.nodes.manner = hang("get")
        loop, begun = asyncio.get_running_loop(), now()

        def be_busy():
            loop.clock.now += 0.3

        loop.call_later(0.1, be_busy)
        # What the node says is not read in this time.
        unread = property(lambda _: begun - 1 if now() < begun + 0.5 else now())
        with mock.patch.object(Connection, "heard", unread), self.assertRaises(Unavailable):
            await self.kv.get("k", timeout=0.9)
        self.assertEqual(self.nodes.count("get"), 1)

    @in_virtual_time
    async def test_a_write_that_got_its_connection_too_late_is_not_sent(self):
        await self.kv.put("k", "1")
        self.kv._nodes.connections.clear()
        self.nodes.connecting, self.nodes.manner = 0.37, hang("write")
        with self.assertRaises(NotCommitted):
            await self.kv.put("k", "2", timeout=0.4)
        self.assertEqual(self.nodes.count("write"), 1)

    @in_virtual_time
    async def test_many_requests_that_wait_ask_a_node_once(self):
        await self.kv.put("k", "1")
        self.nodes.manner = hang("get")
        for ended in await asyncio.gather(*(self.kv.get("k", timeout=1) for _ in range(30)), return_exceptions=True):
            self.assertIsInstance(ended, Unavailable)
        self.assertLess(self.nodes.count("reaches_quorum"), 15)

    @in_virtual_time
    async def test_a_close_ends_what_other_tasks_wait_for(self):
        kv = AsyncClient()
        await kv.put("k", "1")
        self.nodes.manner = hang("write", "get")
        waiting = [asyncio.ensure_future(work) for work in (kv.put("k", "2"), kv.get("k"))]
        await asyncio.sleep(0.05)
        await kv.close()
        done, _ = await asyncio.wait(waiting, timeout=1)
        self.assertEqual(len(done), 2)
        self.assertIsInstance(waiting[0].exception(), OutcomeUnknown)
        self.assertRegex(str(waiting[1].exception()), "the client was closed")


class Threads(unittest.TestCase):
    """In real time, for the synchronous client and for look-ups of names. No timeout ends in these tests."""

    def setUp(self):
        self.nodes = Nodes(self)
        self.kv = kv_client.Client(timeout=20)
        self.addCleanup(self.kv.close)

    def test_a_write_with_a_token_does_not_keep_an_expired_session(self):
        for end in (self.kv.put, lambda key, value, token: self.kv.resolve(token)):
            token = self.kv.new_token()
            self.nodes.sessions.clear()
            with self.assertRaises((NotCommitted, OutcomeLost)) as expired:
                end("k", "1", token=token)
            self.assertEqual(expired.exception.reason, "session_expired")
            self.kv.put("k", "2", token=self.kv.new_token())

    def test_a_session_that_was_idle_for_long_is_renewed(self):
        self.nodes.lifetime_ms = 60_000
        first, begun = Token.parse(self.kv.new_token()), time.time()
        booted = time.clock_gettime(time.CLOCK_BOOTTIME)
        with mock.patch("time.time", lambda: begun + 3600):  # A clock that is set is no time that passes.
            self.assertEqual(Token.parse(self.kv.new_token()).sequence, 2)
        self.assertEqual(self.nodes.count("open_session"), 1)
        with mock.patch("time.clock_gettime", lambda _: booted + 50):
            second = Token.parse(self.kv.new_token())
        self.assertEqual((second.session, second.sequence), (first.session, 3))
        self.assertGreaterEqual(second.expires_ms, int((begun + 60) * 1000))
        self.nodes.sessions.clear()
        with mock.patch("time.clock_gettime", lambda _: booted + 120):
            third = Token.parse(self.kv.new_token())
        self.assertNotEqual(third.session, first.session)
        self.assertEqual(third.sequence, 1)

    def test_a_signal_handler_may_close_the_client_at_any_time(self):
        def handle_within_a_request():
            with self.kv._thread()._lock:
                self.kv.close()

        thread = threading.Thread(target=handle_within_a_request, daemon=True)
        thread.start()
        thread.join(20)
        if thread.is_alive():
            self.kv._thread()._lock.release()
            self.fail("the client waits for itself")

    def test_the_name_of_a_leader_that_is_not_known_here_is_looked_up_once(self):
        names = []

        def look_up(host, port, *rest, **settings):
            names.extend([host] if not settings.get("flags") and not any(rest[3:]) else [])
            raise socket.gaierror(socket.EAI_NONAME, "no such name")

        leader = {"i": 1, "a": "leader.invalid:7301"}
        self.nodes.get = lambda argument: {"r": 1, "a": "l", "l": leader}
        self.kv.get("k")
        with mock.patch("socket.getaddrinfo", look_up):
            for _ in range(20):
                self.kv.get("k")
                time.sleep(0.002)
        self.assertLessEqual(len(names), 1)
