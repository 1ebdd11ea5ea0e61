//! Keys of a lease, page by page.

use std::io;
use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};
use kv_client_protocol::api::{
    KvError, KvLeaseKeys, LeaseKeysReply, LeaseKeysRequest, LeasesRequest, PAGE_SIZE_FULL,
};
use kv_port::Error;
use raft_node::machine::VersionsRead;
use rpc_core::rpc::Ctx;

use crate::machine::lease;
use crate::service::Service;
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::Origin;

impl KvLeaseKeys for Service {
    async fn lease_keys(&self, ctx: Ctx, request: LeaseKeysRequest) -> Result<LeaseKeysReply, KvError> {
        Ok(self.lease_keys_for((&ctx).into(), request).await?)
    }
}

impl Service {
    /// Returns a page of the keys of a lease. It needs the same rights as a list with this lease and its keys.
    pub(crate) async fn lease_keys_for(
        &self,
        origin: Origin<'_>,
        request: LeaseKeysRequest,
    ) -> Result<LeaseKeysReply, Error> {
        let LeaseKeysRequest { lease, after, consistency, .. } = request;
        let listing = LeasesRequest { from: lease, limit: 1, keys: true, consistency };
        let admitted = self.admit(origin, Operation::Leases(&listing)).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let read = async {
            let read = running.read(consistency.into(), deadline, |rows| page(rows, lease, &after)).await;
            read.map(|read| read.value)
        };
        admitted.serve(read).await
    }
}

fn page(rows: &dyn VersionsRead, lease: u64, after: &Bytes) -> io::Result<LeaseKeysReply> {
    let mut reply = LeaseKeysReply::default();
    reply.exists = lease::find(rows, lease)?.is_some();
    // The keys share one allocation, because the port holds a million of them for one answer.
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
