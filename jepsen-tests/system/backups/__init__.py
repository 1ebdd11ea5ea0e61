"""Continuous backups (docs/guides/backups.md)."""
