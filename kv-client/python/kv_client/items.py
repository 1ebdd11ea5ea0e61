"""Iterators over items that arrive several at a time: keys, versions, changes and leaders."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import Coroutine, Mapping
from typing import TYPE_CHECKING, Any, Callable, Generic, TypeVar

from .awaitables import Deferred
from .nodes import as_value, shared, unwrap
from .outcome import Unavailable
from .timeouts import to_timeout

if TYPE_CHECKING:
    from typing_extensions import Self

Item = TypeVar("Item")
Ask = Callable[[Any], Coroutine[Any, Any, Mapping[str, Any]]]
Run = Callable[[Coroutine[Any, Any, Any]], Any]


class Source(Generic[Item]):
    """The requests behind an iterator."""

    def __init__(self) -> None:
        self.waiting: deque[Item] = deque()
        self.has_more = True
        """False once `waiting` has got the last item."""
        self.revision: int | None = None
        """`None` before the first answer."""
        self.outage: Unavailable | None = None
        """The last error, while a source waits for the cluster to come back."""

    async def open(self) -> None:
        """Fixes the revision at which the items begin."""
        if self.revision is None:
            await self.fetch()

    async def fetch(self) -> None:
        """Appends the next answer to `waiting`. It may have no items."""
        raise NotImplementedError

    def seen(self) -> int | None:
        return self.revision

    def has_item(self) -> bool:
        return bool(self.waiting)


class Reader(Generic[Item]):
    """Fetches from a source in a task that outlives a cancelled wait, so an answer on its way is never discarded.

    That task refers only to the source. So a reader that the program has dropped is collected, which ends the task.
    """

    def __init__(self, source: Source[Item], timeout: float | None = None) -> None:
        self._task: asyncio.Task[Any] | None = None
        self.is_closed = False
        self.source = source
        self._timeout = None if timeout is None else to_timeout(timeout)

    def __del__(self) -> None:
        self.close()

    def close(self) -> None:
        """Ends all waits. Any thread may call this."""
        self.is_closed = True
        if (task := self._task) and not task.done():
            with contextlib.suppress(RuntimeError):  # Its loop is closed.
                task.get_loop().call_soon_threadsafe(task.cancel)

    def revision(self) -> int:
        revision = self.source.seen()
        if revision is None:
            raise RuntimeError("the revision is not known yet: await the call, or take its first item")
        return revision

    async def wait(self, is_ready: Callable[[], bool]) -> bool:
        """Fetches until `is_ready`. Returns false at the end of the items. Raises TimeoutError."""
        loop = asyncio.get_running_loop()
        deadline = None if self._timeout is None else loop.time() + self._timeout
        while not self.is_closed and not is_ready():
            if not self.source.has_more:
                return False
            # After a fork, or in a later `asyncio.run`, the task of the earlier loop makes no progress.
            if not self._task or self._task.get_loop() is not loop:
                self._task = shared(as_value(self.source.fetch))
                continue  # A `close` in another thread may have missed the new task.

            task = self._task
            await asyncio.wait([task], timeout=None if deadline is None else deadline - loop.time())
            if not task.done():
                cause = f": {self.source.outage}" if self.source.outage else ""
                raise TimeoutError(f"nothing has arrived for {self._timeout} s{cause}")
            if self._task is task:
                self._task = None
            if not task.cancelled() and not self.is_closed:
                unwrap(task.result())

        if self.is_closed:
            self.close()
        return not self.is_closed

    def block(self, is_ready: Callable[[], bool], run: Run) -> bool:
        """Does the same as `wait` in another thread than that of the loop, which it involves only for a request."""
        if self.is_closed:
            return False
        # `has_more` is read first, because the loop appends the last items before it clears that.
        has_more = self.source.has_more
        return is_ready() or (has_more and bool(run(self.wait(is_ready))))


class AsyncItems(Generic[Item]):
    """Items for `async for`. After an exception or a cancelled wait, it can be asked for more, and nothing is missing.

    In `async with`, it is closed at the end.
    """

    def __init__(self, reader: Reader[Item]) -> None:
        self.reader = reader

    @property
    def revision(self) -> int:
        """`watch(.., after=revision)` misses nothing that these items have not told."""
        return self.reader.revision()

    def close(self) -> None:
        """Ends the iteration, also one that is waiting. Any thread may call this."""
        self.reader.close()

    async def aclose(self) -> None:
        """The same as `close`, under the name that `contextlib.aclosing` calls."""
        self.close()

    async def __aenter__(self) -> Self:
        await self.reader.source.open()
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Item:
        reader = self.reader
        if (reader.is_closed or not reader.source.waiting) and not await reader.wait(reader.source.has_item):
            raise StopAsyncIteration
        return reader.source.waiting.popleft()


class DeferredItems(AsyncItems[Item], Deferred[AsyncItems[Item]]):
    """Items whose first request is sent by `await`, by `async with`, or by the first step of `async for`."""

    def __init__(self, reader: Reader[Item]) -> None:
        AsyncItems.__init__(self, reader)
        Deferred.__init__(self, AsyncItems(reader).__aenter__)


class Items(Generic[Item]):
    """Items for `for`. After an exception, it can be asked for more, and nothing is missing.

    In `with`, it is closed at the end.
    """

    def __init__(self, reader: Reader[Item], run: Run) -> None:
        self._reader = reader
        self._run = run

    @property
    def revision(self) -> int:
        """`watch(.., after=revision)` misses nothing that these items have not told."""
        return self._reader.revision()

    def close(self) -> None:
        """Ends the iteration, also one that is waiting. Any thread may call this."""
        self._reader.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Item:
        reader = self._reader
        if (reader.is_closed or not reader.source.waiting) and not reader.block(reader.source.has_item, self._run):
            raise StopIteration
        return reader.source.waiting.popleft()
