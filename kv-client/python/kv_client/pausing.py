"""Requests of code that may be paused.

A worker pauses the functions of its flows while it runs one alone. A request that was paused with its caller would keep
what other requests need: a turn, a place in the session, or the session that it opens. It would also miss its deadline.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Coroutine
from contextvars import ContextVar
from typing import Any, Callable, TypeVar, cast

MAY_PAUSE: ContextVar[bool] = ContextVar("kv_client.may_pause", default=False)
"""True in a task that its worker may pause."""

Request = TypeVar("Request", bound=Callable[..., Coroutine[Any, Any, Any]])


def never_paused(request: Request) -> Request:
    """Gives a request its own task if the caller may be paused. Cancelling the caller cancels that task."""

    async def detached(*arguments: Any, **named: Any) -> Any:
        MAY_PAUSE.set(False)
        return await request(*arguments, **named)

    @functools.wraps(request)
    async def call(*arguments: Any, **named: Any) -> Any:
        if MAY_PAUSE.get():
            return await asyncio.ensure_future(detached(*arguments, **named))
        return await request(*arguments, **named)

    return cast(Request, call)
