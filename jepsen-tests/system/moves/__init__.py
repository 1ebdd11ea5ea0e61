"""Moves from etcd (docs/guides/from-etcd.md)."""
