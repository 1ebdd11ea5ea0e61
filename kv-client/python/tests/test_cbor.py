"""Digests cover the bytes that the client writes, so these must never change. What it reads may be anything."""

import collections
import datetime
import decimal
import enum
import fractions
import ipaddress
import math
import re
import unittest
import uuid

from kv_client.rpc import cbor
from kv_client.rpc.cbor import Tagged


class Level(enum.IntEnum):
    HIGH = 300


class Color(str, enum.Enum):
    RED = "red"


class Meters(float):
    pass


class Blob(bytes):
    pass


Point = collections.namedtuple("Point", "x y")

WRITTEN = [
    ([None, True, False], "83f6f5f4"),
    ([0, 23, 24, 255, 256, 65_535, 65_536], "870017181818ff19010019ffff1a00010000"),
    ([2**32, 2**64 - 1, 2**64], "831b00000001000000001bffffffffffffffffc249010000000000000000"),
    ([-1, -25, -(2**64), -(2**64) - 1], "842038183bffffffffffffffffc349010000000000000000"),
    (2**128 - 1, "c250" + "ff" * 16),
    ([0.0, -0.0, 1.0, 1.5, 65_504.0, 2.0**-24], "86f90000f98000f93c00f93e00f97bfff90001"),
    ([65_505.0, 100_000.0, 2.0**-25], "83fa477fe100fa47c35000fa33000000"),
    ([0.1, 1e300], "82fb3fb999999999999afb7e37e43c8800759c"),
    ([math.inf, -math.inf, math.nan, -math.nan], "84f97c00f9fc00f97e00f9fe00"),
    (["", "ä😀", b"", b"\0" * 24], "846066c3a4f09f9880405818" + "00" * 24),
    ({"b": 1, "aa": 2, "a": 3, 1.5: 0.5, None: ()}, "a561620162616102616103f93e00f93800f680"),
    ({(1, 2.0): {"k": [[], {}]}}, "a18201f94000a1616b8280a0"),
    (
        [Tagged(0, "t"), Tagged(0x6B76_0001, [1.0]), Tagged(256, ["abc", "abc"])],
        "83c06174da6b76000181f93c00d90100826361626363616263",
    ),
    ([Level.HIGH, Color.RED, Meters(1.5), Blob(b"a"), Point(1, 2)], "8519012c63726564f93e004161820102"),
    (collections.OrderedDict(b=1, a=2), "a2616201616102"),
    ({math.nan: 1, float("nan"): 2}, "a2f97e0001f97e0002"),
]

UNWRITTEN = [
    {1},
    frozenset(),
    bytearray(b"a"),
    range(1),
    1j,
    object(),
    decimal.Decimal(1),
    fractions.Fraction(1),
    datetime.date(2000, 1, 1),
    uuid.UUID(int=1),
    re.compile("a"),
    ipaddress.ip_address("127.0.0.1"),
]

READ = [
    ("1b0000000000000001", 1),
    ("c243000001", 1),
    ("c34101", -2),
    ("9f01f7ff", [1, None]),
    ("bf6161a1f7f7ff", {"a": {None: None}}),
    ("82a10102a101f7", [{1: 2}, {1: None}]),
    ("7f61616162ff", "ab"),
    ("a201010102", {1: 2}),
    # No tag makes an object, a regular expression or a reference.
    ("c06161", "a"),
    ("c101", 1),
    ("c26161", "a"),
    ("c4820102", [1, 2]),
    ("d8236128", "("),
    ("d81c81d81d00", [0]),
    ("d901008263616263d81900", ["abc", 0]),
    ("d901028101", [1]),
    ("d9d9f7a1018102", {1: [2]}),
]

UNREAD = ["", "0101", "ff", "81ff", "1c", "e0", "81f820", "a1810102", "a1a001", "62ffff", "8201"]
UNREAD += ["9b7fffffffffffffff", "5b7fffffffffffffff", "bb7fffffffffffffff", "81" * 100_000, "c6" * 65 + "00"]


class Cbor(unittest.TestCase):
    def test_written_bytes_never_change(self) -> None:
        for value, written in WRITTEN:
            with self.subTest(written):
                self.assertEqual(cbor.write(value).hex(), written)

    def test_other_types_are_refused_or_converted_by_the_caller(self) -> None:
        for value in UNWRITTEN:
            with self.subTest(type(value).__name__):
                self.assertRaisesRegex(TypeError, "cannot be encoded", cbor.write, {"k": [value]})
                self.assertEqual(cbor.write([value], lambda _: 1.0).hex(), "81f93c00")
        self.assertRaises(UnicodeEncodeError, cbor.write, ["\ud800"])

    def test_every_form_of_an_item_is_read(self) -> None:
        for written, value in READ:
            with self.subTest(written):
                self.assertEqual(repr(cbor.read(bytes.fromhex(written))), repr(value))
        self.assertEqual(cbor.read_at(b"\x01\x81\x02\x03", 1), ([2], 3))

    def test_anything_else_is_refused(self) -> None:
        for written in UNREAD:
            with self.subTest(written[:20]):
                self.assertRaises(ValueError, cbor.read, bytes.fromhex(written))

    def test_items_nest_64_deep(self) -> None:
        self.assertEqual(repr(cbor.read(b"\x81" * 64 + b"\0")), "[" * 64 + "0" + "]" * 64)
        self.assertRaisesRegex(ValueError, "nested deeper than 64", cbor.read, b"\x81" * 65 + b"\0")

    def test_the_caller_can_refuse_a_tag(self) -> None:
        def untag(tag: int, _: object) -> None:
            raise ValueError(f"tag {tag}")

        self.assertRaisesRegex(ValueError, "^tag 7$", cbor.read, b"\x81\xc7\x00", untag)

    def test_no_error_quotes_the_data(self) -> None:
        for data in b"\x67secret\xff", b"\xa1\x81\x66secret\x01", b"\x82\x66secret":
            with self.assertRaises(ValueError) as raised:
                cbor.read(data)
            self.assertNotIn("secret", str(raised.exception))
