"""Moves from etcd (docs/FROM-ETCD.md)."""
