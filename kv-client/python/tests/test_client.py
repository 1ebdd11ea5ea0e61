"""What a user does, against three nodes."""

import asyncio
import copy
import os
import pickle
import re
import socket
import subprocess
import sys
import threading
import unittest
from unittest import mock

import kv_client
from kv_client import Committed, ConditionFailed, NotCommitted, OutcomeLost, OutcomeUnknown, Revision, Unavailable
from kv_client.token import Token

from .cluster import PROGRAMS, Cluster, free_ports, until


def setUpModule():
    global cluster
    cluster = Cluster(3, "--history-size", "64MiB")
    unittest.addModuleCleanup(cluster.close)
    cluster.command("wait", "--ready")


class Methods(unittest.TestCase):
    def setUp(self):
        self.kv = cluster.client()
        self.addCleanup(self.kv.close)

    def test_put_get_delete(self):
        put = self.kv.put("a/key", "välue")
        self.assertFalse(put.existed)
        found = self.kv.get(b"a/key")
        self.assertEqual((found.value, found.mod_revision, found.age), ("välue".encode(), put.revision, 0))
        self.assertGreaterEqual(found.revision, put.revision)
        self.assertTrue(self.kv.delete("a/key").existed)
        self.assertFalse(self.kv.delete("a/key").existed)
        self.assertEqual(self.kv.get("a/key")[:2], (None, None))

    def test_the_largest_key_and_value(self):
        key, value = b"\xff" * 4096, os.urandom(2 << 20)
        self.kv.put(key, value)
        self.assertEqual(self.kv.get(key).value, value)
        self.assertEqual([entry.value for entry in self.kv.list(key)], [value])
        self.assertEqual([entry.value for entry in self.kv.list(start=key, end=key + b"\0")], [value])
        self.kv.delete(key)

    def test_a_stale_read_says_how_old_it_may_be(self):
        self.kv.put("stale", "1")
        until(lambda: self.kv.get("stale", stale=True).value, b"1")
        self.assertGreaterEqual(self.kv.get("stale", stale=True).age, 0)

    def test_cas_takes_what_get_found(self):
        missing = self.kv.get("cas")
        put = self.kv.cas("cas", missing.value, "1")
        self.kv.cas("cas", put.revision, "1")
        found = self.kv.get("cas")
        self.kv.cas("cas", found.value, "2")
        with self.assertRaises(ConditionFailed) as failed:
            self.kv.cas("cas", found.mod_revision, "3")
        now = self.kv.get("cas")
        self.assertEqual(
            (failed.exception.mod_revision, failed.exception.reason), (now.mod_revision, "condition_failed")
        )
        self.kv.cas("cas", failed.exception.mod_revision, "3")
        with self.assertRaises(ConditionFailed):
            self.kv.cas("cas", None, "4")
        self.assertEqual(self.kv.get("cas").value, b"3")

    def test_a_transaction_is_all_or_nothing(self):
        put = self.kv.txn(put={"t/a": "1", "t/b": "1"})
        self.assertEqual({entry.mod_revision for entry in self.kv.list("t/")}, {put.revision})
        when = {"t/a": "1", "t/b": Revision(put.revision), "t/c": None}
        self.kv.txn(when=when, put={"t/c": "2"}, delete=["t/a"])
        with self.assertRaises(ConditionFailed) as failed:
            self.kv.txn(when={"t/b": "1", "t/c": None}, delete=["t/b"])
        self.assertEqual(failed.exception.number, 2)
        self.assertEqual([entry[:2] for entry in self.kv.list("t/")], [(b"t/b", b"1"), (b"t/c", b"2")])

    def test_a_transaction_may_reach_the_documented_limits(self):
        keys = [f"job/{number}" for number in range(128)]
        self.kv.txn(when=dict.fromkeys(keys), put=dict.fromkeys(keys, "new"))
        self.assertEqual(len(list(self.kv.list("job/"))), 128)

        largest = b"x" * (2 << 20)
        self.kv.txn(when={"largest": None}, put={"largest": largest})
        self.kv.txn(when={"largest": largest}, put={"largest": largest})
        self.kv.delete("largest")

    def test_a_listing_of_many_pages(self):
        keys = [b"many/%04d" % number for number in range(1280)]
        for at in range(0, len(keys), 128):
            self.kv.txn(put={key: key for key in keys[at : at + 128]})
        self.assertEqual([entry.key for entry in self.kv.list("many/")], keys)
        some = self.kv.list(start=keys[3], end=keys[1200], values=False)
        self.assertEqual([(entry.key, entry.value) for entry in some], [(key, None) for key in keys[3:1200]])
        self.assertEqual(list(self.kv.list("many/x")), [])

    def test_a_watch_goes_on_where_a_listing_ended(self):
        self.kv.put("w/a", "1")
        listing = self.kv.list("w/")
        state = {entry.key: entry.value for entry in listing}
        self.kv.txn(put={"w/b": "2"}, delete=["w/a"])
        self.kv.put("x", "other")
        last = self.kv.put("w/b", "3")
        watch = self.kv.watch("w/", after=listing.revision)
        first = next(watch)
        # In the middle of a transaction: who goes on from there gets all of it again.
        self.assertEqual(next(self.kv.watch("w/", after=watch.revision)), first)
        for change in (first, next(watch), next(watch)):
            state[change.key] = change.value
        self.assertEqual(state, {b"w/a": None, b"w/b": b"3"})
        self.assertEqual((change.revision, watch.revision), (last.revision, last.revision))

    def test_a_watch_gets_all_of_a_large_delete(self):
        keys = [b"large/%04d" % number for number in range(5_000)]
        for first in range(0, len(keys), 100):
            self.kv.txn(put=dict.fromkeys(keys[first : first + 100], ""))
        watch = self.kv.watch("large/")
        before = watch.revision
        cluster.command("delete", "--prefix", "large/")
        self.kv.put("large/later", "1")
        changes = [next(watch) for _ in keys[1:]]
        self.assertLess(watch.revision, changes[0].revision)
        self.assertGreaterEqual(watch.revision, before)
        changes.append(next(watch))
        self.assertEqual([(change.key, change.value) for change in changes], [(key, None) for key in keys])
        self.assertEqual(next(watch).key, b"large/later")

    def test_a_watch_begins_now(self):
        self.kv.put("now", "before")
        watch = self.kv.watch("now")
        self.kv.put("now", "after")
        self.assertEqual(next(watch).value, b"after")

    def test_forgotten_changes_are_told(self):
        before = self.kv.txn(put={"c": "", "c1": ""}).revision
        with mock.patch("kv_client.pages.PAGE_KEYS", 1):
            listing = self.kv.list("c")
        for _ in range(70):  # MiB; the nodes keep 64
            self.kv.put("c", bytes(1 << 20))
        # The nodes compact a little at a time, and any of them may serve the watch.
        until(lambda: min(cluster.counters("history_oldest_rev")) > before + 1)
        with self.assertRaises(kv_client.Compacted) as compacted:
            next(self.kv.watch("c", after=before))
        self.assertGreater(compacted.exception.after, before)
        self.assertRaises(kv_client.Compacted, list, listing)

    def test_names_are_looked_up(self):
        port = cluster.endpoints.rpartition(":")[2]
        with kv_client.Client(["no-such-host.invalid:1", f"localhost:{port}"], timeout=20) as kv:
            self.assertIsInstance(kv.put("name", ""), Committed)

    def test_asyncio(self):
        async def run():
            async with kv_client.AsyncClient(cluster.endpoints, timeout=20) as kv:
                await asyncio.gather(*(kv.put(f"async/{number}", str(number)) for number in range(200)))
                listing = await kv.list("async/")
                self.assertEqual(len([entry async for entry in listing]), 200)
                watch = await kv.watch("async/", after=listing.revision)
                await kv.delete("async/7")
                self.assertEqual((await watch.__anext__()).key, b"async/7")

        asyncio.run(run())

    def test_asyncio_may_run_several_times(self):
        kv = kv_client.AsyncClient(cluster.endpoints, timeout=20)
        tokens = []

        async def use(is_last):
            tokens.append(Token.parse(await kv.new_token()))
            await kv.put("loop", str(len(tokens)))
            if is_last:
                await kv.close()
            else:
                kv._nodes.close()  # Only for `-W error`: sockets that are left to the garbage collector warn.

        for is_last in (False, True):
            asyncio.run(use(is_last))
        self.assertEqual(tokens[0].session, tokens[1].session)
        self.assertEqual(self.kv.get("loop").value, b"2")

    def test_threads_share_a_client(self):
        threads = [threading.Thread(target=self.kv.put, args=(f"thread/{number}", "")) for number in range(20)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(len(list(self.kv.list("thread/"))), 20)


class Outcomes(unittest.TestCase):
    def setUp(self):
        self.kv = cluster.client()
        self.addCleanup(self.kv.close)

    def unknown(self, write):
        """The token of a write that was sent and not answered."""
        self.kv.put("still", "awake")
        with cluster.standing_still(), self.assertRaises(OutcomeUnknown) as unknown:
            write()
        return unknown.exception.token

    def test_an_unknown_write_is_the_same_write_with_its_token(self):
        token = self.unknown(lambda: self.kv.put("same", "1", timeout=1))
        committed = self.kv.put("same", "1", token=token)
        self.assertEqual(self.kv.put("same", "1", token=token), committed)
        self.assertEqual(self.kv.resolve(token), committed)
        self.assertEqual(self.kv.get("same").mod_revision, committed.revision)

    def test_an_unknown_write_is_settled_for_ever(self):
        token = self.unknown(lambda: self.kv.put("settled", "1", timeout=1))
        try:
            outcome = self.kv.resolve(token)
        except NotCommitted as rolled_back:
            self.assertEqual(rolled_back.reason, "rolled_back")
            outcome = None
        self.assertEqual(self.kv.get("settled").value, b"1" if outcome else None)
        word = cluster.command("resolve", token)["outcome"]
        self.assertEqual(word, "committed" if outcome else "not_committed")

    def test_a_write_that_was_rolled_back_has_no_effect_later(self):
        token = self.kv.new_token()
        for ask in (lambda: self.kv.resolve(token), lambda: self.kv.put("never", "1", token=token)):
            with self.assertRaises(NotCommitted) as rolled_back:
                ask()
            self.assertEqual(rolled_back.exception.reason, "rolled_back")
        self.assertIsNone(self.kv.get("never").value)

    def test_an_open_token_does_not_stop_later_writes(self):
        with mock.patch("kv_client.session.SEQUENCE_WINDOW", 4):
            token = self.kv.new_token()
            for number in range(10):
                self.kv.put("later", str(number))
            self.assertFalse(self.kv.put("token/first", "1", token=token).existed)
            self.assertTrue(self.kv.put("token/first", "2").existed)

    def test_a_saved_token_tells_later_what_became_of_the_write(self):
        with cluster.client() as other:
            token = other.new_token()
            committed = other.put("saved", "1", token=token)
            other.put("saved", "2")
            self.assertEqual(other.resolve(token), committed)
            other.put("saved", "3")
        self.assertEqual(self.kv.resolve(token), committed)

    def test_a_write_of_a_closed_session_is_lost(self):
        # A client waits only briefly for its session to be closed.
        with mock.patch("kv_client.leftovers.GOODBYE", 20), cluster.client() as other:
            other.put("lost", "1")
            session = other._client._session
        token = str(Token(session.cluster, session.id, 1, 0))
        for ask in (self.kv.resolve, lambda token: self.kv.put("lost", "1", token=token)):
            with self.assertRaises(OutcomeLost) as lost:
                until(lambda ask=ask: ask(token), None)  # a session is closed a little after its client was told so
            self.assertEqual(lost.exception.reason, "session_expired")

    def test_no_node_answers(self):
        with kv_client.Client(f"127.0.0.1:{free_ports(1)[0]}", timeout=0.3) as kv:
            with self.assertRaisesRegex(NotCommitted, "no node answered") as refused:
                kv.put("a", "1")
            self.assertEqual(refused.exception.reason, "unreachable")
            for read in (kv.get, kv.list, kv.watch):
                with self.assertRaisesRegex(Unavailable, "no node answered"):
                    read("a")

    def test_a_name_without_an_address(self):
        with kv_client.Client("no-such-host.invalid:1", timeout=0.3) as kv:
            with self.assertRaisesRegex(Unavailable, "no address was found for no-such-host.invalid:1"):
                kv.get("a")

    def test_a_careless_except_does_not_take_unknown_for_not_done(self):
        for kind in (NotCommitted, Unavailable, OSError, TimeoutError, RuntimeError):
            self.assertFalse(issubclass(OutcomeUnknown, kind) or issubclass(OutcomeLost, kind))

    def test_an_exception_passes_from_a_worker_process_to_its_parent(self):
        for error in (
            OutcomeUnknown("kv1-", "unknown"),
            OutcomeLost("session_expired", "lost"),
            NotCommitted("busy", "not committed", 3),
            ConditionFailed("failed", 3, Revision(2), 1),
            Unavailable("busy", "unavailable"),
            kv_client.Compacted("compacted", 3),
        ):
            for same in (pickle.loads(pickle.dumps(error)), copy.copy(error)):
                with self.subTest(error):
                    self.assertEqual((type(same), str(same), vars(same)), (type(error), str(error), vars(error)))

    def test_an_interrupted_write_leaves_its_token(self):
        code = """if True:
            import logging, signal, sys, kv_client
            logging.basicConfig()
            kv = kv_client.Client(sys.argv[1], timeout=20)
            kv.put("a", "")
            print("ready", flush=True)
            sys.stdin.readline()
            signal.signal(signal.SIGALRM, signal.default_int_handler)
            signal.setitimer(signal.ITIMER_REAL, 1)
            kv.put("interrupted", "1")
        """
        pipes = {name: subprocess.PIPE for name in ("stdin", "stdout", "stderr")}
        with subprocess.Popen([sys.executable, "-c", code, cluster.endpoints], text=True, **pipes) as script:
            self.assertEqual(script.stdout.readline(), "ready\n")
            with cluster.standing_still():
                _, said = script.communicate("\n", timeout=30)
        self.assertIn("KeyboardInterrupt", said)
        self.assertRegex(said, "unknown whether the write takes effect; its token is kv1-")


class Misuse(unittest.TestCase):
    def test_bad_input_is_one_sentence(self):
        kv = cluster.client()
        self.addCleanup(kv.close)
        large = bytes((2 << 20) + 1)
        table = [
            (lambda: kv.put("", "1"), ValueError, "key is empty"),
            (lambda: kv.get(b"k" * 4097), ValueError, "key has 4097 bytes, more than the limit of 4096"),
            (lambda: kv.put("k", large), ValueError, "value has 2097153 bytes, more than the limit of 2097152"),
            (lambda: kv.put("k", 1), TypeError, "value must be str or bytes, not int"),
            (lambda: kv.put("\ud800", ""), ValueError, "key is a text that UTF-8 cannot hold"),
            (lambda: kv.cas("k", 7, "1"), TypeError, r"Revision\(7\) is a revision"),
            (lambda: kv.cas("k", Revision(-1), "1"), ValueError, "condition must be a revision from 0"),
            (lambda: kv.txn(), ValueError, "the transaction is empty"),
            (lambda: kv.txn(put={f"{n}": "" for n in range(129)}), ValueError, "has 129 operations"),
            (lambda: kv.txn(when={f"{n}": None for n in range(129)}), ValueError, "has 129 conditions"),
            (lambda: kv.txn(delete=[*map(str, range(127))], increment={"n": 1}), ValueError, "has 129 operations"),
            (lambda: kv.txn(put={f"{n}": "" for n in range(100_000)}), ValueError, "has 100000 operations"),
            (lambda: kv.txn(put={"a": "1"}, delete=[b"a"]), ValueError, "names b'a' twice"),
            (lambda: kv.txn(delete="abc"), TypeError, "delete must be a list of keys, not str"),
            (lambda: kv.txn(put=[("a", "1")]), TypeError, "put must be a dict with keys, not list"),
            (lambda: kv.txn(put={"a": large[:-1], "b": ""}), ValueError, "more than the limit of 2097152"),
            (lambda: kv.list("a", end="b"), ValueError, "a prefix has no start and no end"),
            (lambda: kv.watch(after=-1), ValueError, "after must be a revision"),
            (lambda: kv.put("k", "1", timeout=0), ValueError, "timeout must be more than 0"),
            (lambda: kv.put("k", "1", timeout="5"), TypeError, "timeout must be a number of seconds, not str"),
            (lambda: kv.resolve("kv1-"), ValueError, "token must be `kv1-` and 71 characters"),
            (lambda: kv.resolve(None), TypeError, "token must be str, not NoneType"),
            (lambda: kv_client.Client(""), ValueError, "endpoints is empty"),
            (lambda: kv_client.Client("node1"), ValueError, "must be host:port with a port from 1 to 65535"),
            (lambda: kv_client.Client("::1:7301"), ValueError, r"as in \[::1\]:7301"),
            (lambda: kv_client.Client("http://127.0.0.1:7380"), ValueError, "must be host:port, not"),
            (lambda: kv_client.Client(7301), TypeError, "endpoints must be str or a list of them, not int"),
            (lambda: kv_client.Client([7301]), TypeError, "endpoints must be texts like 127.0.0.1:7301, not int"),
        ]
        for call, kind, said in table:
            with self.subTest(said), self.assertRaisesRegex(kind, said):
                call()

    def test_a_closed_client_says_so(self):
        kv = cluster.client()
        kv.close()
        kv.close()
        with self.assertRaisesRegex(RuntimeError, "the client is closed"):
            kv.get("a")

    def test_a_close_ends_what_waits(self):
        for _ in range(20):
            kv, ended = cluster.client(), []

            def go_on(ask, ended=ended):
                try:
                    while True:
                        ask()
                except (RuntimeError, OutcomeUnknown) as error:
                    ended.append(str(error))

            asks = (lambda kv=kv: next(kv.watch("nothing")), lambda kv=kv: kv.put("a", ""), lambda kv=kv: kv.get("a"))
            threads = [threading.Thread(target=go_on, args=(ask,), daemon=True) for ask in asks]
            for thread in threads:
                thread.start()
            kv.get("a")
            kv.close()
            for thread in threads:
                thread.join(20)
            self.assertEqual(len(ended), len(asks))
            self.assertRegex(" ".join(ended), "the client (is|was) closed")

    def test_forked_processes_do_not_share_the_session_of_an_asyncio_client(self):
        kv, keys = kv_client.AsyncClient(cluster.endpoints, timeout=20), [b"fork/0", b"fork/1", b"fork/2"]
        for key in keys:
            child = os.fork()
            if child == 0:
                try:
                    asyncio.run(kv.put(key, ""))
                finally:
                    os._exit(0)
            os.waitpid(child, 0)
        with cluster.client() as other:
            self.assertEqual([entry.key for entry in other.list("fork/")], keys)

    def test_an_asyncio_client_names_the_event_loop_as_the_problem(self):
        kv, loop = kv_client.AsyncClient(cluster.endpoints, timeout=20), asyncio.new_event_loop()
        self.addCleanup(loop.close)
        loop.run_until_complete(kv.get("a"))
        with self.assertRaisesRegex(RuntimeError, "belongs to another event loop: make one for each"):
            asyncio.run(kv.get("a"))
        loop.run_until_complete(kv.close())


class Alone(unittest.TestCase):
    """One node."""

    def test_ipv6(self):
        try:
            socket.create_server(("::1", 0), family=socket.AF_INET6).close()
        except OSError:  # This machine has no IPv6.
            with kv_client.Client("[::1]:1", timeout=0.2) as kv, self.assertRaises(Unavailable):
                kv.get("six")
            return
        node = Cluster(1, host="[::1]")
        self.addCleanup(node.close)
        with node.client(timeout=20) as kv:
            kv.put("six", "1")
            self.assertEqual(kv.get("six").value, b"1")

    def test_a_key_file(self):
        folder = cluster.folder
        key, other, bad = (f"{folder}/{name}" for name in ("key", "other", "bad"))
        for path in (key, other):
            subprocess.run([f"{PROGRAMS}/kv-server", "keygen", "--out", path], check=True, capture_output=True)
        with open(bad, "w") as file:
            file.write("no key")
        sealed = Cluster(1, "--key-file", key)
        self.addCleanup(sealed.close)
        with sealed.client(key_file=key) as kv:
            kv.put("secret", "1")
            self.assertEqual(kv.get("secret").value, b"1")
        for settings, said in (({}, "without a key file"), ({"key_file": other}, "with the same key")):
            with sealed.client(timeout=0.3, **settings) as kv, self.assertRaisesRegex(Unavailable, said):
                kv.get("secret")
        for mode, said in ((0o644, "can be read by other users"), (0o600, "holds no key")):
            os.chmod(bad, mode)
            with self.assertRaisesRegex(ValueError, said):
                sealed.client(key_file=bad)


class Readme(unittest.TestCase):
    def setUp(self):
        with open(os.environ["README"]) as file:
            self.examples = re.findall(r"```python\n(.*?)```", file.read(), re.S)
        (self.fixture,) = (example for example in self.examples if "pytest" in example)
        self.examples.remove(self.fixture)

    def test_the_fixture_works_as_pasted(self):
        with open(f"{cluster.folder}/test_pasted.py", "w") as file:
            file.write(self.fixture)
        settings = {**os.environ, "PATH": PROGRAMS, "KV_TIMEOUT": "20s", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        command = [sys.executable, "-m", "pytest", "-W", "error", "test_pasted.py"]
        done = subprocess.run(command, cwd=cluster.folder, env=settings, capture_output=True, text=True, timeout=120)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_each_example_works_as_pasted(self):
        self.assertGreaterEqual(len(self.examples), 3)
        for example in self.examples:
            with self.subTest(example):
                code = re.sub(r"(Client)\(", rf"\1('{cluster.endpoints}'", example)
                command, patient = [sys.executable, "-c", code], {**os.environ, "KV_TIMEOUT": "20s"}
                done = subprocess.run(command, env=patient, capture_output=True, text=True, timeout=120)
                self.assertEqual((done.returncode, done.stderr), (0, ""))
                for said in re.findall(r"print\(.*\)  # (.*)", example):
                    self.assertIn(said, done.stdout)
