"""The orders in which a transaction may have been sent before.

The nodes recognize a repeated write by a digest that depends on the order of its keys. But a set, and any list or dict
that is made from one, has another order in each process. So a call with a token tries one order after the other. Only
the first can take effect, because the others follow only if the token is already used.

If there are too many orders to try, parts of the transaction are sorted. The others keep the caller's order, which
decides which failed condition is reported.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from . import contract
from .branches import Put, Puts
from .contract import Bytes, Conditions, to_key
from .increments import Increments

TRIES_MAX = 120  # all orders of five keys; each try is an entry in the log
TRIED_SIZE_MAX = 8 << 20  # bytes in all tries together


class Order(NamedTuple):
    """The keys of each part of a transaction. The order of the later parts matters more to the caller."""

    delete: Sequence[Any]
    put: Sequence[Any]
    increment: Sequence[Any]
    when: Sequence[Any]


class Orders:
    """Raises TypeError or ValueError for arguments that are no transaction."""

    def __init__(self, when: Conditions, put: Puts, delete: Iterable[Bytes], increment: Increments) -> None:
        contract.check_parts(delete, when=when, put=put, increment=increment)
        self._given = Order(tuple(delete), tuple(put), tuple(increment), tuple(when))
        self._values = [*when.values(), *put.values()]
        self.without_token = self._given
        if isinstance(delete, (set, frozenset)):
            self.without_token = self._given._replace(delete=_sorted(delete))

    def with_token(self) -> Iterator[Order]:
        """Yields the order for an unused token, and then the others that an equal call may have sent."""
        count = self._sorted_count()
        fixed = [_sorted(keys) for keys in self._given[:count]]
        free = self.without_token[count:]

        # The first call may have had no token yet.
        likely = dict.fromkeys([Order(*fixed, *free), self.without_token, self._given])
        yield from likely
        for parts in itertools.product(*(itertools.permutations(keys) for keys in free)):
            if (order := Order(*fixed, *parts)) not in likely:
                yield order

    def are_all_tried(self) -> bool:
        """Whether `with_token` yields every order."""
        return self._sorted_count() == 0

    def given_number(self, sent: Order, number: int) -> int:
        """Converts the number of a failed condition to the caller's order. Increments count after the conditions."""
        count = len(sent.when)
        if number <= count:
            return self._given.when.index(sent.when[number - 1]) + 1
        return count + self._given.increment.index(sent.increment[number - count - 1]) + 1

    def _sorted_count(self) -> int:
        """Returns how many parts must be sorted, so that all orders of the others can be tried."""
        size = sum(_size(item) for item in itertools.chain(self._values, *self._given))
        tries_max = max(1, min(TRIES_MAX, TRIED_SIZE_MAX // (size + 1)))

        counts = [math.factorial(min(len(keys), TRIES_MAX)) for keys in self._given]
        return next(first for first in itertools.count() if math.prod(counts[first:]) <= tries_max)


def _sorted(keys: Iterable[Bytes]) -> Sequence[Bytes]:
    return tuple(sorted(keys, key=to_key))


def _size(item: object) -> int:
    if isinstance(item, Put):
        item = item.value
    if isinstance(item, str):
        item = item.encode(errors="replace")
    return len(item) if isinstance(item, bytes) else 0
