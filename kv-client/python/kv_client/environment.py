"""Environment variables that replace missing arguments of a client, as they replace the flags of `kv-client`."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from typing import Callable, TypeVar

T = TypeVar("T")


def read_variable(name: str, parse: Callable[[str], T]) -> T | None:
    """Returns the parsed value; `None` if the variable is empty or not set. Errors name the variable."""
    text = os.environ.get(name, "").strip()
    if not text:
        return None
    if text[0] in "\"'":
        raise ValueError(f"the value of {name} begins with a quote; write it without quotes")
    with naming(f"the environment variable {name}"):
        return parse(text)


@contextlib.contextmanager
def naming(source: str) -> Iterator[None]:
    """Adds the source of a setting to the message of a ValueError or an OSError."""
    try:
        yield
    except ValueError as error:
        raise ValueError(f"{error} (from {source})") from None
    except OSError as error:
        raise OSError(error.errno, f"{error.strerror} (from {source})", error.filename) from None
