"""The rig of the system tests: it starts processes, waits for them, and ends them. See ../README.md."""

from . import namespaces, tools
from .certificates import Certificates
from .cluster import Cluster
from .environment import TOP
from .errors import CommandFailed, Failure, Missing
from .etcd import Etcd
from .process import Ended, Process, flags
from .s3 import S3
from .scenario import Rig, Settings
from .wait import PATIENCE, eventually, scaled

__all__ = [
    "PATIENCE",
    "S3",
    "TOP",
    "Certificates",
    "Cluster",
    "CommandFailed",
    "Ended",
    "Etcd",
    "Failure",
    "Missing",
    "Process",
    "Rig",
    "Settings",
    "eventually",
    "flags",
    "namespaces",
    "scaled",
    "tools",
]
