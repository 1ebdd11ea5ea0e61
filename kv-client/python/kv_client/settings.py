"""Settings of a client. Each is the argument, or else the environment variable, the settings file, or the default."""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import dataclass

from . import settings_file
from .environment import naming, read_variable
from .key_file import KeyFile
from .nodes import ENDPOINTS, Endpoint, to_endpoints
from .timeouts import TIMEOUT, parse_timeout, to_timeout


@dataclass(frozen=True)
class Settings:
    endpoints: list[Endpoint]
    key: KeyFile | None
    timeout: float
    hint: str
    """Names the settings file after the message that no node answered; empty if it played no part."""


def choose(
    endpoints: str | Iterable[str] | None,
    key_file: str | os.PathLike[str] | None,
    timeout: float | None,
    config: str | os.PathLike[str] | None,
) -> Settings:
    """Completes the arguments of a client. Errors name the source of the wrong value."""
    seconds = read_variable("KV_TIMEOUT", parse_timeout) if timeout is None else to_timeout(timeout)
    nodes = read_variable("KV_ENDPOINTS", to_endpoints) if endpoints is None else to_endpoints(endpoints)
    key = read_variable("KV_KEY_FILE", KeyFile) if key_file is None else KeyFile(key_file)
    file = settings_file.find(config, nodes)
    hint = ""
    if file.is_ignored:
        hint = f" ({file.path} is not used, because it does not list all these nodes)"
    elif (nodes is None and file.endpoints) or (key is None and file.key_file):
        hint = f" (settings from {file.path})"
    if key is None and file.key_file:
        with naming(f"`key_file` in {file.path}"):
            key = KeyFile(file.key_file)
    return Settings(nodes or file.endpoints or to_endpoints(ENDPOINTS), key, seconds or file.timeout or TIMEOUT, hint)
