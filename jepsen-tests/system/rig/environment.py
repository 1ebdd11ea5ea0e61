"""The environment in which scenarios run."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

# The top of the repository.
TOP = Path(__file__).resolve().parents[3]
# The variables before `clean`. Downloads need their proxies.
ORIGINAL = dict(os.environ)


def clean() -> None:
    """Removes the variables that could send a program to a real cluster, bucket or proxy."""
    prefixes = ("KV_", "ETCD_", "ETCDCTL_", "AWS_", "RCLONE_", "PATRONI", "PG", "KUBE", "HELM_")
    for name in list(os.environ):
        if name.startswith(prefixes) or name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ["KV_CLIENT_CONFIG"] = "/dev/null"


def memory_folder() -> Path | None:
    """Returns a folder in memory, unless TMPDIR is set or there is none with room and the right to run programs.

    A busy disk delays elections and leases, and `kill -9` cannot tell memory from a disk.
    """
    memory = Path("/dev/shm")
    if "TMPDIR" in os.environ or not memory.is_dir() or os.statvfs(memory).f_flag & os.ST_NOEXEC:
        return None
    return memory if shutil.disk_usage(memory).free > 4 << 30 else None
