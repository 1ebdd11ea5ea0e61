"""Continuous backups (docs/BACKUPS.md)."""
