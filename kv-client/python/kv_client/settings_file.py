"""The settings file of clients, which `kv-server init` writes and `kv-client` reads too (docs/reference/kv-client.md)."""

from __future__ import annotations

import os
import re
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from . import text_file
from .environment import read_variable
from .nodes import Endpoint, to_endpoints
from .timeouts import parse_timeout

if sys.version_info >= (3, 11):
    import tomllib
else:
    import tomli as tomllib

SYSTEM_FILE = Path("/etc/kv/client.toml")
SIZE_MAX = 1 << 20  # bytes
KEYS = ("endpoints", "key_file", "timeout", "output")


@dataclass(frozen=True)
class SettingsFile:
    """Content of a settings file. Without a file, it has no path and no settings."""

    path: Path | None = None
    is_ignored: bool = False
    """It was found, but describes other nodes."""
    endpoints: list[Endpoint] | None = None
    key_file: Path | None = None
    timeout: float | None = None


def find(named: str | os.PathLike[str] | None, endpoints: list[Endpoint] | None) -> SettingsFile:
    """Reads the named file, or else that of `KV_CLIENT_CONFIG`, of this user, or of this machine.

    `endpoints` are those of an argument or of the environment. Raises ValueError or OSError.
    """
    if named is not None:
        return read(Path(named))
    from_variable = read_variable("KV_CLIENT_CONFIG", lambda path: read(Path(path)))
    if from_variable:
        return from_variable
    for path in _places():
        # False also if this user may not enter the folder.
        if os.path.lexists(path):
            found = read(path)
            return SettingsFile(path, is_ignored=True) if _is_for_other_nodes(found, endpoints) else found
    return SettingsFile()


def _places() -> list[Path]:
    folder = os.environ.get("XDG_CONFIG_HOME", "")
    if not os.path.isabs(folder):
        folder = os.path.expanduser("~/.config")
    return [Path(folder, "kv", "client.toml"), SYSTEM_FILE] if os.path.isabs(folder) else [SYSTEM_FILE]


def _is_for_other_nodes(file: SettingsFile, endpoints: list[Endpoint] | None) -> bool:
    """Returns whether the caller names a node that the file does not. Its key must not be used there."""
    if not file.endpoints or not endpoints:
        return False
    listed = {endpoint.text.lower() for endpoint in file.endpoints}
    return any(endpoint.text.lower() not in listed for endpoint in endpoints)


def read(path: Path) -> SettingsFile:
    """Raises OSError for a file that cannot be read, and ValueError for a mistake in it."""
    if path.as_posix() == "/dev/null":  # also on Windows
        return SettingsFile()
    with open(path, "rb") as file:
        content = file.read(SIZE_MAX + 1)
    try:
        if len(content) > SIZE_MAX:
            raise ValueError(f"it has more than {SIZE_MAX} bytes")
        return _settings(path, _parse(text_file.decode(content)))
    except ValueError as error:
        raise ValueError(f"settings file {path}: {error}") from None


def _parse(text: str) -> dict[str, Any]:
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        # Only the place is taken, because the message may quote the file.
        place = re.search(r"\(at line (\d+), column \d+\)$", str(error))
        line = place[1] if place else len(text.splitlines())
        raise ValueError(f"line {line} is not valid TOML: write each setting once, as key = 'value'") from None
    except RecursionError:
        raise ValueError("its lists or tables are nested too deep") from None


def _settings(path: Path, values: dict[str, Any]) -> SettingsFile:
    endpoints: list[Endpoint] | None = None
    key_file: Path | None = None
    timeout: float | None = None
    for key, value in values.items():
        if key not in KEYS:
            raise ValueError(f"`{key}` is not a setting, which are {', '.join(KEYS)}")
        try:
            if key == "endpoints" and isinstance(value, list) and all(isinstance(it, str) for it in value):
                endpoints = to_endpoints(",".join(value))
            elif not isinstance(value, str):
                raise ValueError("it must be a string in quotes")
            elif key == "endpoints":
                endpoints = to_endpoints(value)
            elif key == "key_file":
                key_file = _beside(path, value.strip())
            elif key == "timeout":
                timeout = parse_timeout(value)
            elif value.strip() not in ("simple", "json"):  # Only `kv-client` has an output.
                raise ValueError('it must be "simple" or "json"')
        except ValueError as error:
            raise ValueError(f"`{key}`: {error}") from None
    return SettingsFile(path, endpoints=endpoints, key_file=key_file, timeout=timeout)


def _beside(file: Path, path: str) -> Path:
    """Returns a path of a settings file, which is relative to the folder of that file."""
    if not path:
        raise ValueError("it is empty")
    return file.parent / (os.path.expanduser(path) if path.startswith("~/") else path)
