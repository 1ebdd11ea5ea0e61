"""A peer of rpc-core in Python, written from rpc-core/PROTOCOL.md alone. Section numbers are those of that page."""
