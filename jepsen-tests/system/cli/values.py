"""Values that must survive a crash or a restore."""

import random
from collections.abc import Callable

from rig import Ended

VALUE_MAX = 2 << 20


def write(kv: Callable[..., Ended], count: int = 1) -> dict[str, bytes]:
    """Writes one value of the largest size and `count` small ones, and returns them."""
    values = {"big": random.randbytes(VALUE_MAX)} | {f"kept{number}": b"%d" % number for number in range(count)}
    for key, value in values.items():
        kv("put", key, "-", stdin=value)
    return values


def check(kv: Callable[..., Ended], values: dict[str, bytes]) -> None:
    changed = [key for key, value in values.items() if kv("get", key, "--raw").raw != value]
    assert not changed, f"these keys have other values: {changed}"
