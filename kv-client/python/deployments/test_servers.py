"""`application` under gunicorn, uvicorn and Celery."""

from __future__ import annotations

import contextlib
import http.client
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.cluster import until
from tests.test_processes import WithPrograms

APPLICATION = "deployments.application"
REQUESTS = 60


class Servers(WithPrograms):
    @contextlib.contextmanager
    def running(self, *arguments: str, pass_fds: tuple[int, ...] = ()) -> Iterator[None]:
        """Runs a module, which must end on SIGTERM and write nothing to stderr."""
        log = Path(self.cluster.folder, "stderr")
        # These warn of running as root, and of `ssl` being imported before gevent patches it, as asyncio does.
        ignored = "ignore:You're running the worker,ignore:Monkey-patching ssl"
        with log.open("w") as stderr:
            server = subprocess.Popen(
                [sys.executable, "-m", *arguments],
                env={**self.environment, "HOME": self.cluster.folder, "PYTHONWARNINGS": ignored},
                cwd=self.cluster.folder,
                stdout=subprocess.DEVNULL,
                stderr=stderr,
                pass_fds=pass_fds,
                start_new_session=True,
            )
        try:
            yield
            server.terminate()
            server.wait(20)
        finally:
            if server.poll() is None:
                os.killpg(server.pid, signal.SIGKILL)
                server.wait()
            self.assertFalse(log.read_text()[:4000])

    def check_web_server(self, command: str) -> None:
        def get(_: int) -> bytes:
            with contextlib.closing(http.client.HTTPConnection(*listener.getsockname(), timeout=30)) as connection:
                connection.request("GET", path)
                return connection.getresponse().read()

        path = f"/{os.urandom(8).hex()}"
        with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(20) as pool:
            arguments = command.format(fd=listener.fileno()).split()
            with self.running(*arguments, "--log-level=warning", pass_fds=(listener.fileno(),)):
                self.assertEqual(sorted(map(int, pool.map(get, range(REQUESTS)))), list(range(1, REQUESTS + 1)))
                with self.cluster.standing_still():
                    begun = time.monotonic()
                    self.assertEqual(get(0), b"unavailable")
                    self.assertLess(time.monotonic() - begun, 2.5)
                self.assertEqual(int(get(0)), REQUESTS + 1)

    def test_gunicorn(self) -> None:
        for worker in "sync", "gthread --threads=8", "gevent":
            for preload in "", "--preload":
                with self.subTest(f"{worker} {preload}"):
                    self.check_web_server(f"gunicorn {APPLICATION}:wsgi -b fd://{{fd}} -w 2 -k {worker} {preload}")

    def test_uvicorn(self) -> None:
        for loop in "asyncio", "uvloop":
            with self.subTest(loop):
                self.check_web_server(f"uvicorn {APPLICATION}:asgi --fd={{fd}} --lifespan=off --loop={loop}")

    def test_celery(self) -> None:
        code = f"""
            import os, sys
            from {APPLICATION} import count_later
            os.chdir(os.path.dirname(__file__))
            for _ in range({REQUESTS}):
                count_later.delay(sys.argv[1])
        """
        Path(self.cluster.folder, "queue").mkdir()
        for pool in "prefork", "threads", "gevent":
            with self.subTest(pool), self.cluster.client() as kv:
                self.output(code, pool)
                with self.running("celery", "-A", APPLICATION, "worker", "-P", pool, "-c4", "--prefetch-multiplier=20"):
                    until(lambda pool=pool: kv.get(pool).value, b"%d" % REQUESTS)
