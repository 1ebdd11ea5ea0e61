"""The thread in which the synchronous client runs its event loop."""

from __future__ import annotations

import _thread
import asyncio
import contextlib
import os
import sys
from collections.abc import Awaitable, Coroutine
from typing import Any, Callable, Generic, TypeVar

from . import native
from .nodes import result_of, shared

CANCEL_PATIENCE = 1.0  # seconds for which an interrupted caller waits, so that a write can log its token

T = TypeVar("T")


class Call(Generic[T]):
    """A coroutine for which another thread waits. Its methods run in the loop."""

    def __init__(self, work: Coroutine[Any, Any, T], undo: Callable[[T], Awaitable[None]] | None) -> None:
        self._work = work
        self._undo = undo
        self.task: asyncio.Task[T] | None = None
        self.done = native.CooperativeLatch()

    def start(self) -> None:
        self.task = shared(self._work)
        self.task.add_done_callback(lambda _: self.done.set())

    def abandon(self) -> None:
        if self.task:
            self.task.cancel()
            self.task.add_done_callback(self._undo_result)

    def _undo_result(self, task: asyncio.Task[T]) -> None:
        result = result_of(task)
        if self._undo and result is not None:
            shared(self._undo(result))


class LoopThread:
    """An event loop of one process. It awaits `on_stop` before it cancels its remaining tasks."""

    def __init__(self, on_stop: Callable[[], Awaitable[None]]) -> None:
        self._on_stop = on_stop
        self._process = os.getpid()
        # Orders all calls before the stop. It is reentrant because a signal handler may close the client.
        self._lock = native.original(_thread, "RLock")()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._start_error: Exception | None = None
        self._is_stopped = False
        self._ended = native.CooperativeLatch()

    def start(self) -> asyncio.AbstractEventLoop:
        """Starts the thread, unless it runs already."""
        with self._lock:
            if self._is_stopped:
                raise RuntimeError("the client is closed")
            if not self._loop:
                started = native.Latch()
                native.start_thread(lambda: self._serve(started))
                started.wait()
            if not self._loop:
                assert self._start_error
                raise self._start_error
            return self._loop

    def run(self, work: Coroutine[Any, Any, T], undo: Callable[[T], Awaitable[None]] | None = None) -> T:
        """Waits for a coroutine. If the caller is interrupted too late to cancel it, `undo` gets its result."""
        call = Call(work, undo)
        try:
            if obstacle := self._obstacle():
                raise RuntimeError(obstacle)
            with self._lock:
                loop = self.start()
                loop.call_soon_threadsafe(call.start)
        except (RuntimeError, OSError):
            work.close()
            raise

        try:
            call.done.wait()
        except BaseException:  # such as KeyboardInterrupt, or the timeout of a greenlet
            with self._lock:
                if not self._is_stopped:
                    loop.call_soon_threadsafe(call.abandon)
            call.done.wait(CANCEL_PATIENCE)
            raise

        assert call.task
        if call.task.cancelled():
            raise RuntimeError("the client was closed")
        return call.task.result()

    def stop(self) -> None:
        if sys.is_finalizing():
            return
        with self._lock:
            was_stopped = self._is_stopped
            self._is_stopped = True
            if self._loop and not was_stopped:
                self._loop.call_soon_threadsafe(self._loop.stop)

    def join(self) -> None:
        if self._loop and not self._obstacle():
            self._ended.wait()

    def _obstacle(self) -> str | None:
        """Returns the reason why the caller would wait for this thread for ever."""
        if sys.is_finalizing():
            return "the interpreter is shutting down: use the client in an atexit handler at the latest"
        if os.getpid() != self._process:
            return "a lease or a lock belongs to the process that acquired it, not to a fork"
        with contextlib.suppress(RuntimeError):  # No loop runs in the caller's thread.
            if asyncio.get_running_loop() is self._loop:
                return "the client cannot be called from its own thread, as by a handler of its log"
        return None

    def _serve(self, started: native.Latch) -> None:
        try:
            # Under gevent, the sockets of a loop belong to the thread that creates them.
            loop = self._loop = asyncio.new_event_loop()
        except Exception as error:  # noqa: BLE001 `start` raises it.
            self._start_error = error
            return
        finally:
            started.set()

        try:
            loop.run_forever()
            loop.run_until_complete(self._end())
            loop.close()
            native.destroy_hub()
        finally:
            self._ended.set()

    async def _end(self) -> None:
        await self._on_stop()
        while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)  # This also wakes the threads that wait for them.
