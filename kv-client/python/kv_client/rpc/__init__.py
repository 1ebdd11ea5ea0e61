"""A client of rpc-core over UDP, written from rpc-core/PROTOCOL.md. Section numbers are those of that page.

Knows no keys and no clusters. It calls; whoever serves too builds on `Peer` and `Connection`, as rpc-core/interop does.
"""
