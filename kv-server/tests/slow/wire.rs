//! Requests as clients send them: HTTP and gRPC to the port of a real node, in a simulated world.
//!
//! Each test runs at both [`LEVELS`]. It begins without keys at revision 10, so its first write has revision 11.

mod grpc;
mod unknown;
mod watches;
