"""Key files: the cluster's from `kv-server keygen`, and a user's from `kv-client user add`.

Section 7 of kv-client/PROTOCOL.md describes them.
"""

from __future__ import annotations

import os
import re
import string
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Union

from . import text_file

TITLE = "rpc-core shared key 1"
USER_TITLE = "kv user key 1"
PRIVATE_TITLE = "rpc-core node key 1"
READ_INTERVAL = 1.0  # seconds between two readings of the file of a busy client


@dataclass(frozen=True, repr=False)  # no secrets in tracebacks
class UserKey:
    """Keys with which one user connects."""

    private: bytes
    shared: bytes
    """The same for all users of a cluster."""
    cluster: bytes
    """The public key of all nodes."""


Key = Union[bytes, UserKey]
"""The key of a cluster, or of one of its users."""


@dataclass(frozen=True, repr=False)
class Keys:
    """The content of a key file."""

    newest: Key
    old: Key | None = None
    """The key before it, while the cluster changes its key."""


class KeyFile:
    """A key file with the keys that were last found in it. Creating it raises as `read_keys` does."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.keys = read_keys(path)
        # The program may change its working folder. Links stay: Kubernetes replaces their targets.
        self._path = os.path.abspath(path)
        self._read_at = time.monotonic()

    def read_again(self, interval: float = READ_INTERVAL) -> Keys:
        """Reads the file unless that was done within `interval`. A file that cannot be used changes nothing."""
        now = time.monotonic()
        if now - self._read_at < interval:
            return self.keys
        self._read_at = now
        try:
            # A pipe can be read only once.
            found = read_keys(self._path) if os.path.isfile(self._path) else self.keys
        except (OSError, ValueError):
            return self.keys
        if isinstance(found.newest, UserKey) == isinstance(self.keys.newest, UserKey):
            self.keys = found
        return self.keys


def read_key(path: str | os.PathLike[str]) -> Key:
    """As `read_keys`. Of two keys, it returns the old one."""
    keys = read_keys(path)
    return keys.old or keys.newest


def read_keys(path: str | os.PathLike[str]) -> Keys:
    """Raises OSError for a file that cannot be read, ValueError for one that others can use or that holds no key."""
    # An OSError would repeat the name.
    words = os.fsdecode(os.path.basename(path)).split()
    if any(re.fullmatch("[0-9a-fA-F]{64}", word) for word in words) and not os.path.exists(path):
        raise ValueError("a key was given in place of a key file: name the file instead")
    with open(os.fspath(path), "rb") as file:
        status = os.fstat(file.fileno())
        # systemd and Kubernetes hand secrets out as files of root that a group may read.
        group = 0o040 if status.st_uid == 0 else 0
        if os.name == "posix" and status.st_mode & 0o077 & ~group:
            mode = f"{status.st_mode & 0o777:03o}"
            raise ValueError(f"key file {path} can be read by other users (mode {mode}): chmod 600 {path}")
        content = file.read(4096)
    try:
        return _parse(text_file.decode(content))
    except ValueError as error:
        raise ValueError(f"key file {path} holds no key: {error}") from None


def _parse(text: str) -> Keys:
    title, _, rest = text.partition("\n")
    if title.rstrip() == TITLE:
        old, has_two, new = rest.partition(TITLE)
        if not has_two:
            return Keys(_digits(old))
        return Keys(_digits(new.lstrip()), old=_digits(old))
    if title.rstrip() != USER_TITLE:
        raise ValueError(f'the first line is not "{TITLE}" or "{USER_TITLE}"')
    lines = iter(rest.split("\n"))
    private = _titled(lines, PRIVATE_TITLE)
    first = UserKey(private, _titled(lines, TITLE), cluster=_digits(next(lines, "")))
    if next(lines, "").rstrip() != TITLE:
        return Keys(first)
    return Keys(UserKey(private, _digits(next(lines, "")), cluster=_digits(next(lines, ""))), old=first)


def _titled(lines: Iterator[str], title: str) -> bytes:
    if next(lines, "").rstrip() != title:
        raise ValueError(f'the line "{title}" is missing')
    return _digits(next(lines, ""))


def _digits(line: str) -> bytes:
    digits = line.rstrip()
    if len(digits) != 64 or not set(digits) <= set(string.hexdigits):
        raise ValueError("it is not 64 hex digits")
    if not digits.strip("0"):
        raise ValueError("it is all zeros")
    return bytes.fromhex(digits)
