"""Effects in the store that happen once: an effect and its answer are one transaction."""

from __future__ import annotations

import asyncio
import random
from dataclasses import dataclass, field
from typing import Any, Awaitable, Callable, Generic, Iterable, TypeVar, cast

from ..asynchronous import AsyncClient
from ..contract import Bytes, Conditions, Values
from ..outcome import ConditionFailed, NotCommitted
from ..transaction import AUTO, Transaction, absent, to_transaction
from . import data
from .outcome import Failed, NeedsOperator, Once
from .records import RESULT_SIZE_MAX, Result, pack
from .shapes import Shape
from .store import TOO_LARGE, Store

CONFLICT_PAUSE_MAX = 0.02  # seconds before an effect is tried again whose condition did not hold

T = TypeVar("T")


@dataclass(frozen=True)
class Effect(Generic[T]):
    """A change of keys, as `txn` makes it, and the answer to it. `when` must say that what the effect has read is
    unchanged."""

    answer: T
    when: Conditions = field(default_factory=dict)
    put: Values = field(default_factory=dict)
    delete: Iterable[Bytes] = ()


class Receipts:
    """Answers of steps, stored by their tokens. A step that is repeated gets the same answer, and has no second effect.

    Their keys begin with `NAME/`. `keep`: seconds for which they are kept, at least as long as outcomes of flows.
    """

    def __init__(self, client: AsyncClient, name: str, *, keep: float = 30 * 86_400.0) -> None:
        self._store, self._name = Store(client, name, keep), name

    async def attempt(self, once: Once, effect: Callable[[], Awaitable[Effect[T]]], *, returns: Any = None) -> T:
        """The saved answer for this token, or that of the effect, which takes place now.

        `effect` reads the present state. It is called again if that has changed meanwhile. If it raises `Failed`, that
        is the answer. `returns`: the type of the answer; without it, a dataclass comes back as a dict.
        """
        key = f"{self._name}/{once}".encode()
        while True:
            saved = await self._store.item(key)
            if saved:
                return cast(T, _answer(data.decode(saved.value), returns))
            transaction, answer = await _planned(effect)
            transaction.when.append(absent(key))
            try:
                await self._store.commit_kept(transaction, key, pack(answer))
                return cast(T, _answer(answer, returns))
            except ConditionFailed:
                await asyncio.sleep(random.uniform(0, CONFLICT_PAUSE_MAX))
            except NotCommitted as error:
                if error.reason in TOO_LARGE:
                    raise NeedsOperator(str(error)) from None
                raise


async def _planned(effect: Callable[[], Awaitable[Effect[Any]]]) -> tuple[Transaction, Result]:
    """The transaction of an effect, and the encoded answer."""
    try:
        planned = await effect()
    except Failed as failed:
        return Transaction(), {"Err": data.encode(failed.error, RESULT_SIZE_MAX)}
    has_keys = planned.when or planned.put or planned.delete
    transaction = to_transaction(planned.when, planned.put, planned.delete, AUTO) if has_keys else Transaction()
    return transaction, {"Ok": data.encode(planned.answer, RESULT_SIZE_MAX)}


def _answer(answer: Result, shape: Shape) -> Any:
    ((how, encoded),) = answer.items()
    if how == "Err":
        raise Failed(data.decode(encoded))
    try:
        return data.decode(encoded, shape)
    except ValueError as error:
        raise NeedsOperator(f"the saved answer cannot be read: {error}") from None
