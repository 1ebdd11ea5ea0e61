"""Data of flows: `Decimal`, `datetime` and dataclasses."""

from __future__ import annotations

import enum
import functools
import unittest
from collections.abc import Awaitable
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any, Literal, Optional, Union

from kv_client.flows import data, shapes
from kv_client.rpc import cbor


class Size(str, enum.Enum):
    SMALL = "s"


@dataclass(frozen=True)
class Line:
    price: Decimal
    size: Size = Size.SMALL


@dataclass
class Order:
    lines: list[Line]
    due: datetime
    place: tuple[float, float] = (0.0, 0.0)
    gifts: dict[date, Line] = field(default_factory=dict)
    follows: Optional[Order] = None  # noqa: UP045 (Python 3.9 evaluates it)
    count: int = field(init=False, default=0)


@dataclass
class Payment:
    cents: int


@dataclass
class Refund:
    cents: int


@dataclass
class Fee:
    cents: int
    kind: Literal["fee"]


@dataclass
class Declined:
    reason: str = ""


@dataclass
class Stamped:
    at: datetime = field(default_factory=datetime.now)


NOON = datetime(2027, 1, 2, 12, 0, 0, 250_000, timezone.utc)


def again(value: Any, shape: Any = None) -> Any:
    return data.decode(data.encode(value, 1 << 20), shape)


class Values(unittest.TestCase):
    def test_decimals_and_times_come_back_exactly(self) -> None:
        zones = [None, timezone.utc, timezone(timedelta(hours=-3.5)), timezone(timedelta(seconds=3_208))]
        values: list[Any] = [Decimal(text) for text in ("19.90", "-0", "1E+400", "NaN", "-Infinity", "0." + "1" * 60)]
        values += [NOON.replace(tzinfo=zone) for zone in zones] + [NOON.date(), date.max, {Decimal(1): [NOON]}]
        for value in values:
            with self.subTest(value):
                self.assertEqual(repr(again(value)), repr(value))

    def test_other_languages_read_texts_and_maps(self) -> None:
        encoded = data.encode([Line(Decimal("19.90")), NOON, NOON.date()], 1 << 20)
        plain = [{"price": "19.90", "size": "s"}, "2027-01-02T12:00:00.250000+00:00", "2027-01-02"]
        self.assertEqual(cbor.read(encoded), plain)
        self.assertEqual(data.fingerprint(encoded), data.fingerprint(cbor.write(plain)))
        self.assertEqual(data.encode(Decimal("1.5"), 99).hex(), "da6b76000163312e35")

    def test_a_dataclass_is_built_from_the_declared_type(self) -> None:
        line = Line(Decimal("1.10"))
        order = Order([line], NOON, (1.5, 2.5), {NOON.date(): line}, Order([], NOON))
        order.count = 3
        self.assertEqual(repr(again([order], list[Order])), repr([order]))
        self.assertEqual(again(line), {"price": Decimal("1.10"), "size": "s"})

    def test_json_fits_and_the_class_may_change(self) -> None:
        given = {"lines": [{"price": "1.10"}, {"price": 0.1}], "due": "2027-01-02T12:00:00.250000999Z", "old": 1}
        self.assertEqual(again(given, Order), Order([Line(Decimal("1.10")), Line(Decimal("0.1"))], NOON))

    def test_data_names_no_class(self) -> None:
        named = {"__class__": "Line", "price": "1"}
        self.assertEqual(again([named, cbor.Tagged(27, ["Line", "1"])]), [named, ["Line", "1"]])

    def test_a_union_is_never_guessed(self) -> None:
        self.assertEqual(again(Fee(1, "fee"), Union[Payment, Fee]), Fee(1, "fee"))
        self.assertEqual(again(Payment(1), Union[Fee, Payment]), Payment(1))
        self.assertEqual(again("1", Union[Decimal, str]), "1")
        self.assertRaisesRegex(ValueError, "fits Payment and Refund", again, Refund(1), Union[Payment, Refund])
        self.assertRaisesRegex(ValueError, "cents must be int", again, {"cents": "1"}, Union[Payment, Declined])
        self.assertEqual(again({"reason": "no", "old": 1}, Union[Payment, Declined]), Declined("no"))
        lists = Union[list[Payment], list[Refund]]
        self.assertRaisesRegex(ValueError, "fits several types", again, [Refund(1)], lists)
        self.assertEqual(again([], lists), [])
        self.assertEqual(again([Payment(1)], Union[list[Payment], tuple[Payment, ...]]), [Payment(1)])
        outcomes = Union[list[Payment], list[Declined]]
        self.assertRaisesRegex(ValueError, "cents must be int", again, [{"cents": "1"}], outcomes)
        mixed = {"cents": "1", "reason": ""}
        self.assertRaisesRegex(ValueError, "cents must be int", again, mixed, Union[Payment, Declined])

    def test_no_default_differs_between_two_runs(self) -> None:
        self.assertRaisesRegex(ValueError, "`at` of Stamped, whose default may vary", again, {}, Stamped)
        self.assertEqual(again(Stamped(NOON), Stamped), Stamped(NOON))

    def test_a_decorator_that_names_the_input_gets_plain_data(self) -> None:
        async def typed(flow: Any, order: Order) -> None: ...

        converting = functools.wraps(typed)(lambda flow, raw: typed(flow, Order(**raw)))
        passing = functools.wraps(typed)(lambda *arguments: typed(*arguments))
        self.assertEqual((shapes.of_input(converting), shapes.of_input(passing)), (Any, Order))

    def test_a_mistake_names_its_place(self) -> None:
        table: list[tuple[Any, str]] = [
            (None, "the value must be a dict with the fields of Order, not this NoneType"),
            ({"lines": []}, "the value lacks the field `due` of Order"),
            ({"lines": [{"price": "1,10"}]}, "the value.lines[0].price is not a valid Decimal"),
            ({"lines": [{"price": True}]}, "the value.lines[0].price must be Decimal, not this bool"),
            ({"lines": [{"price": 1, "size": "m"}]}, "the value.lines[0].size must be a value of Size, not this str"),
            ({"lines": [], "due": NOON, "place": [1]}, "the value.place must be a list of 2 items, not this list"),
        ]
        for given, said in table:
            with self.subTest(said), self.assertRaises(ValueError) as raised:
                again(given, Order)
            self.assertEqual(str(raised.exception), said)

    def test_only_annotations_that_need_building_count(self) -> None:
        async def plain(flow: Any, input: tuple[int, int]) -> str: ...

        async def typed(bank: Any, flow: Any, order: Order) -> list[Line]: ...

        def later(once: Any) -> Awaitable[Line]: ...

        typed.__annotations__["flow"] = "OnlyForTheTypeChecker"
        bound = functools.partial(typed, None)
        self.assertEqual((shapes.of_input(plain), shapes.of_result(plain)), (Any, Any))
        self.assertEqual((shapes.of_input(bound), shapes.of_result(bound)), (Order, list[Line]))
        self.assertEqual(shapes.of_result(later), Line)
