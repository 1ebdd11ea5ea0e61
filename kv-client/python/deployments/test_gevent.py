"""The synchronous client among greenlets, whenever the program patches the standard library."""

from __future__ import annotations

import textwrap

from tests.test_processes import WithPrograms

ORDERS = {
    "before the import": "monkey.patch_all(); from kv_client import *; kv = Client()",
    "after the import": "from kv_client import *; monkey.patch_all(); kv = Client()",
    "after the first call": "from kv_client import *; kv = Client(); kv.get('a'); monkey.patch_all()",
    "except threads": "monkey.patch_all(thread=False); from kv_client import *; kv = Client()",
    "never": "from kv_client import *; kv = Client()",
}


class Greenlets(WithPrograms):
    def check(self, code: str) -> None:
        for name, start in ORDERS.items():
            with self.subTest(name):
                self.output(f"import gevent, os, time\nfrom gevent import monkey\n{start}\n{textwrap.dedent(code)}")

    def test_a_greenlet_that_waits_lets_the_others_run(self) -> None:
        self.check("""
            watchers = [gevent.spawn(next, kv.watch("news")) for _ in range(200)]
            gevent.spawn(Client().put, "news", "good").get()
            assert {watcher.get().value for watcher in watchers} == {b"good"}
        """)

    def test_django_queries_its_database(self) -> None:
        self.check("""
            import django
            from django.conf import settings
            from django.db import connection
            settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
            django.setup()
            kv.put("a", "")
            connection.cursor().execute("select 1")
        """)

    def test_a_greenlet_that_is_killed_leaves_the_queue(self) -> None:
        self.check("""
            with kv.lock("job"):
                waiter = gevent.spawn(kv.lock, "job")
                while len(list(kv.list("job/"))) < 2:
                    gevent.idle()
                waiter.kill()
            kv.lock("job", wait=5).release()
        """)

    def test_calls_time_out_side_by_side(self) -> None:
        self.check("""
            import socket
            silent = socket.socket(type=socket.SOCK_DGRAM)
            silent.bind(("127.0.0.1", 0))
            lonely = Client(f"localhost:{silent.getsockname()[1]}", timeout=1)

            def put():
                try:
                    lonely.put("a", "")
                except NotCommitted:
                    return time.monotonic() - begun

            begun = time.monotonic()
            assert max(call.get() for call in [gevent.spawn(put) for _ in range(200)]) < 1.5
        """)

    def test_a_client_for_each_request_leaks_no_files(self) -> None:
        self.check("""
            counts = []
            for _ in range(50):
                with Client() as own:
                    own.get("a")
                counts.append(len(os.listdir("/proc/self/fd")))
            assert counts[-1] < counts[0] + 10, counts
        """)

    def test_handlers_of_signals_and_of_the_exit_make_calls(self) -> None:
        self.check("""
            import atexit, signal
            atexit.register(kv.close)
            atexit.register(kv.put, "exit", "")
            alarms = kv.watch("alarm")
            signal.signal(signal.SIGALRM, lambda *_: kv.put("alarm", ""))
            signal.setitimer(signal.ITIMER_REAL, 0.1)
            next(alarms)
        """)
