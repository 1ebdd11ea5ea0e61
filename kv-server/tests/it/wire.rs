//! Requests as clients send them: HTTP and gRPC to the port of a real node, in a simulated world.
//!
//! Each test runs at both format levels of `LEVELS`. It begins without keys at revision 10, so its first write has revision 11.

mod etcd;
mod gone;
mod grpc;
mod health;
mod locks;
mod page;
mod plain;
mod unknown;
mod watches;

use kv_client::api::PAGE_SIZE_FULL;

/// Repeats a letter to a value of which two fill a page of the node.
fn half_page(letter: &str) -> String {
    letter.repeat(PAGE_SIZE_FULL / 2)
}
