"""A peer of rpc-core in Python, written from docs/internals/protocol.md alone. Section numbers are those of that page."""
