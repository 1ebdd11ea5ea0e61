"""Threads and locks of the operating system, also in a program that gevent has patched.

gevent turns threads into greenlets. An event loop in a greenlet would count as running for all other greenlets too:
a second loop could not start, and Django would refuse its queries. A program may patch at any time, so each use
checks again. This module never imports gevent.
"""

from __future__ import annotations

import _thread
import asyncio
import contextlib
import sys
from types import ModuleType
from typing import Any, Callable


def original(module: ModuleType, name: str) -> Any:
    """Returns an attribute of a standard module as it was before gevent patched it."""
    get_original = getattr(sys.modules.get("gevent.monkey"), "get_original", None)
    return get_original(module.__name__, name) if get_original else getattr(module, name)


def start_thread(work: Callable[[], None]) -> None:
    """Starts a thread for which the program does not wait when it exits."""
    original(_thread, "start_new_thread")(work, ())


def destroy_hub() -> None:
    """Frees the file descriptors that gevent opens for each thread that uses a patched socket."""
    if _is_patched():
        sys.modules["gevent"].get_hub().destroy(destroy_loop=True)


def _is_patched() -> bool:
    is_module_patched = getattr(sys.modules.get("gevent.monkey"), "is_module_patched", None)
    return is_module_patched is not None and any(map(is_module_patched, ("socket", "selectors", "threading")))


async def in_thread(work: Callable[[], None]) -> None:
    """Runs a blocking function. asyncio's executor would refuse it once the main thread has ended, and would make
    `asyncio.run` wait for it. Raises RuntimeError if no thread can be started."""
    loop = asyncio.get_running_loop()
    done = asyncio.Event()

    def run() -> None:
        try:
            work()
        finally:
            with contextlib.suppress(RuntimeError, OSError):  # The loop was closed meanwhile.
                loop.call_soon_threadsafe(done.set)

    start_thread(run)
    await done.wait()


class Latch:
    """An event that any thread may set, once. Waiting for it blocks the whole thread."""

    def __init__(self) -> None:
        self._unset = original(_thread, "allocate_lock")()
        self._unset.acquire()
        self._is_set = False

    def set(self) -> None:
        self._is_set = True
        self._unset.release()

    def wait(self, seconds: float | None = None) -> None:
        if not self._is_set and self._unset.acquire(timeout=-1 if seconds is None else seconds):
            self._unset.release()


class CooperativeLatch(Latch):
    """A latch that lets other greenlets run while one waits."""

    def __init__(self) -> None:
        super().__init__()
        self._watchers: list[Any] = []
        self._guard = original(_thread, "RLock")()  # A watcher must not be closed while it is signalled.

    def set(self) -> None:
        with self._guard:
            super().set()
            for watcher in self._watchers:
                watcher.send()

    def wait(self, seconds: float | None = None) -> None:
        gevent: Any = sys.modules.get("gevent")
        is_greenlet = hasattr(gevent, "Greenlet") and isinstance(gevent.getcurrent(), gevent.Greenlet)
        # The hub runs signal handlers, and cannot switch to itself.
        if not (is_greenlet or _is_patched()) or gevent.getcurrent() is gevent.get_hub():
            super().wait(seconds)
            return

        # An async watcher is gevent's way to be woken by another thread.
        waiter = gevent.hub.Waiter()
        watcher = gevent.get_hub().loop.async_()
        self._watchers.append(watcher)
        try:
            watcher.start(waiter.switch, None)
            if not self._is_set:
                with gevent.Timeout(seconds, False):
                    waiter.get()
        finally:
            with self._guard:
                self._watchers.remove(watcher)
                watcher.close()
