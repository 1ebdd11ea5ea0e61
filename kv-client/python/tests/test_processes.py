"""Forks, pools and the end of a program. `deployments` has the cases that need other packages."""

from __future__ import annotations

import os
import subprocess
import sys
import textwrap
import unittest
from pathlib import Path

from .cluster import Cluster


class WithPrograms(unittest.TestCase):
    cluster: Cluster
    environment: dict[str, str]

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = Cluster(1)
        cls.addClassCleanup(cls.cluster.close)
        cls.cluster.command("wait", "--ready")
        # A name, because its lookup needs a thread.
        endpoints = cls.cluster.endpoints.replace("127.0.0.1", "localhost")
        cls.environment = {**os.environ, "KV_ENDPOINTS": endpoints, "KV_TIMEOUT": "60s"}

    def output(self, code: str, *arguments: str) -> str:
        """Runs a program, which must succeed and write nothing to stderr."""
        program = Path(self.cluster.folder, "program.py")
        program.write_text(textwrap.dedent(code))
        # Since 3.12, Python warns of every fork in a process with threads.
        command = [sys.executable, "-W", "ignore:This process", program, *arguments]
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=120, check=False)
        self.assertEqual((done.returncode, done.stderr[-3000:]), (0, ""))
        return done.stdout


class Processes(WithPrograms):
    def test_the_workers_of_a_pool_use_a_global_client(self) -> None:
        code = """
            import multiprocessing, sys
            from kv_client import Client
            kv = Client()

            def work(number):
                return kv.put(f"pool/{number}", "").revision

            if __name__ == "__main__":
                revisions = [work(0)]
                with multiprocessing.get_context(sys.argv[1]).Pool(2) as pool:
                    revisions += pool.map(work, range(10))
                print(len({*revisions, work(0)}))
        """
        for method in "fork", "spawn":
            with self.subTest(method):
                self.assertEqual(self.output(code, method), "12\n")

    def test_a_fork_leaves_the_locks_and_the_session_of_its_parent_alone(self) -> None:
        code = """
            import gc, os, sys
            from kv_client import Client
            with Client() as kv:
                locks = [kv.lock(f"held/{number}/lock", ttl=600) for number in range(20)]
                token = kv.new_token()
                if not os.fork():
                    kv.put("child", "")
                    gc.collect()
                    try:
                        locks[0].release()
                    except RuntimeError as error:
                        print(error)
                    sys.exit()
                assert os.wait()[1] == 0
                kv.txn(when=locks[0].guard, delete=[locks[-1].key], token=token)
                locks[-1].lost()
        """
        self.assertIn("belongs to the process that acquired it", self.output(code))

    def test_a_thread_outlives_the_main_one(self) -> None:
        code = """
            import threading
            from kv_client import Client
            kv = Client()

            def work():
                threading.main_thread().join()
                print(kv.put("late", "").existed)

            threading.Thread(target=work).start()
        """
        self.assertEqual(self.output(code), "False\n")

    def test_an_atexit_handler_makes_the_first_call(self) -> None:
        code = """
            import atexit
            atexit.register(lambda: print(kv.put("goodbye", "").existed, kv.close()))
            from kv_client import Client
            kv = Client()
        """
        self.assertEqual(self.output(code), "False None\n")

    def test_clients_that_are_not_closed_leave_only_the_sessions_of_their_tokens(self) -> None:
        code = """
            import asyncio, atexit
            atexit.register(lambda: (kv.put("late", ""), kv.close()))
            from kv_client import AsyncClient, Client
            from kv_client.token import Token
            kv, other = Client(), Client()
            kv.put("left", "")
            asyncio.run(AsyncClient().put("left", ""))
            token = other.new_token()
            other.put("left", "", token=token)
            other.resolve(token)
            print(Token.parse(token).session)
            Client().put("left", "")
        """

        def sessions() -> set[int]:
            # The write follows all earlier closes through the log, but its own session may still be listed.
            self.cluster.command("delete", "left")
            return {it["session"] for it in self.cluster.command("admin", "sessions")["sessions"]["longest_unused"]}

        before = sessions()
        kept = int(self.output(code))
        self.assertEqual((sessions() & sessions()) - before, {kept})

    def test_a_destructor_at_the_exit_does_not_hang(self) -> None:
        code = """
            from kv_client import Client

            class Service:
                def __init__(self):
                    self.kv = Client()
                    self.lock = self.kv.lock("service")

                def __del__(self):
                    try:
                        self.kv.put("too late", "")
                    except RuntimeError as error:
                        print(error)
                    self.kv.close()

            service = Service()
        """
        self.assertIn("the interpreter is shutting down", self.output(code))

    def test_a_lock_is_released_if_its_caller_is_interrupted_as_it_gets_it(self) -> None:
        code = """
            from unittest import mock
            from kv_client import Client, native

            def interrupted(latch, seconds=None):
                native.Latch.wait(latch)
                raise KeyboardInterrupt

            with Client() as kv:
                try:
                    with mock.patch.object(native.CooperativeLatch, "wait", interrupted):
                        kv.lock("interrupted", ttl=600)
                except KeyboardInterrupt:
                    print(kv.lock("interrupted", wait=60).is_lost)
        """
        self.assertEqual(self.output(code), "False\n")
