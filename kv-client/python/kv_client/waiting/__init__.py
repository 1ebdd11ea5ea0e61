"""Waits for changes of keys, at a cost that does not grow with the number of waiters."""

from .cursor import At, Cursor
from .waiters import Waiters

__all__ = ["At", "Cursor", "Waiters"]
