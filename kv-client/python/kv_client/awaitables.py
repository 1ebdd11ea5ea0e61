"""Results of calls that work both with `await`, and directly in `async with` or `async for`."""

from __future__ import annotations

import functools
from collections.abc import AsyncIterator, Coroutine, Generator
from contextlib import AbstractAsyncContextManager
from types import TracebackType
from typing import TYPE_CHECKING, Any, Callable, TypeVar

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    Arguments = ParamSpec("Arguments")

T = TypeVar("T")
Context = TypeVar("Context", bound=AbstractAsyncContextManager[Any])


class Deferred(Coroutine[Any, Any, T]):
    """A coroutine that may have further methods. A mere awaitable would not be accepted by `asyncio.create_task`."""

    def __init__(self, begin: Callable[[], Coroutine[Any, Any, T]]) -> None:
        self._begin = begin
        self._begun: Coroutine[Any, Any, T] | None = None

    def _coroutine(self) -> Coroutine[Any, Any, T]:
        if self._begun is None:
            self._begun = self._begin()
        return self._begun

    def __await__(self) -> Generator[Any, None, T]:
        return self._coroutine().__await__()

    def send(self, value: Any) -> Any:
        return self._coroutine().send(value)

    def throw(self, *error: Any) -> Any:
        return self._coroutine().throw(*error)

    def close(self) -> None:
        self._coroutine().close()


class DeferredContext(Deferred[Context]):
    """A coroutine whose result is its own context manager. `async with` awaits it first."""

    async def __aenter__(self) -> Context:
        self._context = await self
        await self._context.__aenter__()
        return self._context

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._context.__aexit__(kind, error, traceback)


class DeferredIterator(Deferred[AsyncIterator[T]]):
    """A coroutine whose result is an iterator. `async for` awaits it first."""

    async def __aiter__(self) -> AsyncIterator[T]:
        async for item in await self:
            yield item


def as_context(
    function: Callable[Arguments, Coroutine[Any, Any, Context]],
) -> Callable[Arguments, DeferredContext[Context]]:
    """Lets `async with` take the call of a coroutine function."""

    @functools.wraps(function)
    def call(*arguments: Arguments.args, **named: Arguments.kwargs) -> DeferredContext[Context]:
        # The coroutine is created now, so that Python warns of a lock that is neither awaited nor entered.
        coroutine = function(*arguments, **named)
        return DeferredContext(lambda: coroutine)

    return call


def as_iterator(
    function: Callable[Arguments, Coroutine[Any, Any, AsyncIterator[T]]],
) -> Callable[Arguments, DeferredIterator[T]]:
    """Lets `async for` take the call of a coroutine function."""

    @functools.wraps(function)
    def call(*arguments: Arguments.args, **named: Arguments.kwargs) -> DeferredIterator[T]:
        coroutine = function(*arguments, **named)
        return DeferredIterator(lambda: coroutine)

    return call
