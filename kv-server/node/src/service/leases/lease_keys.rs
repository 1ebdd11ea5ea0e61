//! Keys of a lease, page by page.

use std::io;
use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};
use kv_client_protocol::api::{LeaseKeysReply, PAGE_SIZE_FULL};
use kv_server_machine::lease;
use raft_node::machine::VersionsRead;

pub(in crate::service) fn page(
    rows: &dyn VersionsRead,
    lease: u64,
    after: &Bytes,
) -> io::Result<LeaseKeysReply> {
    let mut reply = LeaseKeysReply::default();
    reply.exists = lease::find(rows, lease)?.is_some();
    // The keys share one allocation, because the HTTP server holds a million of them for one answer.
    let mut joined = BytesMut::new();
    let mut sizes = Vec::new();
    lease::each_key(rows, lease, &[after, &[0][..]].concat(), |key| {
        reply.more = joined.len() >= PAGE_SIZE_FULL;
        if reply.more {
            return ControlFlow::Break(());
        }
        joined.extend_from_slice(key);
        sizes.push(key.len());
        ControlFlow::Continue(())
    });
    let mut joined = Bytes::copy_from_slice(&joined);
    reply.keys = sizes.into_iter().map(|size| joined.split_to(size)).collect();
    Ok(reply)
}
