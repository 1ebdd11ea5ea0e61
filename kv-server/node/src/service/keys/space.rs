//! Space below a prefix, for `du`. A worker walks the index in short steps, between which entries are applied.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use kv_client_protocol::api::{
    KeyRange, KvError, Login, QuotaStatus, SpaceChild, SpaceReply, SpaceRequest, SpaceUse,
};
use kv_server_machine::{keys, row_key};
use raft_node::machine::VersionsRead;
use raft_node::mvcc::RowSpace;
use raft_node::outcome::Consistency;
use rpc_core::runtime::Instant;

use super::limits::Space;
use crate::service::admit::access;
use crate::service::{Running, hook};
use crate::types::Error;

impl Space<'_> {
    /// Returns the quotas that enclose a prefix or lie within it, if the client may read their keys.
    pub(in crate::service) async fn quotas_around(
        &self,
        login: &Login,
        prefix: &[u8],
    ) -> Result<Vec<QuotaStatus>, KvError> {
        let mut found = Vec::new();
        for active in self.prefix_quotas.all().iter() {
            let quota = &active.quota;
            let overlaps = quota.prefix.starts_with(prefix) || prefix.starts_with(&quota.prefix);
            let keys = KeyRange::of_prefix(quota.prefix.clone());
            if overlaps && self.running.node.look(|rows, _| access::may_read_range(rows, login, keys)) {
                let used = self.quota_use(quota).await?;
                found.push(QuotaStatus {
                    prefix: String::from_utf8_lossy(&quota.prefix).into_owned(),
                    keys: used.keys,
                    keys_max: quota.keys_max,
                    bytes: used.bytes,
                    bytes_max: quota.bytes_max,
                });
            }
        }
        Ok(found)
    }
}

pub(in crate::service) async fn count(
    running: Running,
    request: SpaceRequest,
    deadline: Instant,
) -> Result<SpaceReply, Error> {
    let present =
        |rows: &dyn VersionsRead| keys::has_plain(rows, b"", None).map(|has| (rows.span().newest, has));
    let (revision, has_plain) = running.read(Consistency::Linearizable, deadline, present).await?.value;
    if has_plain {
        let reason = "some keys are still being moved to a new format: try again in a moment";
        return Err(KvError::Denied { reason: reason.to_owned() }.into());
    }

    let mut ranking = Ranking {
        prefix_size: request.prefix.len(),
        separator: request.separator,
        limit: request.limit.min(SpaceRequest::LIMIT_MAX) as usize,
        ..Ranking::default()
    };
    let prefix = row_key(&request.prefix);
    let mut next = Some(prefix.clone());
    while let Some(from) = next {
        let walked =
            running.node.walk_space(&prefix, &from, revision, &mut |row, space| ranking.add(row, space));
        next = walked.map_err(|gone| KvError::Compacted { after: gone.begin })?;
        // A standby may have begun to replace its keys.
        hook::check_readable(&running.node)?;
        tokio::task::yield_now().await;
    }
    Ok(ranking.finish(revision))
}

/// Largest children so far. Keys arrive in order, so only the last child is incomplete, and small ones can be dropped.
#[derive(Default)]
struct Ranking {
    prefix_size: usize,
    separator: Option<u8>,
    limit: usize,
    open: Option<SpaceChild>,
    largest: BTreeMap<(Reverse<u64>, Bytes), SpaceUse>,
    total: SpaceUse,
    omitted: u64,
}

impl Ranking {
    fn add(&mut self, row: &[u8], RowSpace { current, history }: RowSpace) {
        let used = SpaceUse {
            keys: current.count,
            bytes: keys::size_of_rows(current),
            history_versions: history.count,
            history_bytes: keys::size_of_rows(history),
        };
        self.total += used;

        let key = &row[1..];
        let separator = self.separator.unwrap_or(b'/');
        let end = key[self.prefix_size..].iter().position(|byte| *byte == separator);
        let name = end.map_or(key, |end| &key[..=self.prefix_size + end]);
        match &mut self.open {
            Some(child) if child.key == name => child.used += used,
            _ => {
                self.close();
                self.open = Some(SpaceChild { key: Bytes::copy_from_slice(name), used });
            }
        }
    }

    fn close(&mut self) {
        let Some(SpaceChild { key, used }) = self.open.take() else { return };
        self.largest.insert((Reverse(used.bytes + used.history_bytes), key), used);
        if self.largest.len() > self.limit {
            self.largest.pop_last();
            self.omitted += 1;
        }
    }

    fn finish(mut self, revision: u64) -> SpaceReply {
        self.close();
        let children = self.largest.into_iter().map(|((_, key), used)| SpaceChild { key, used }).collect();
        SpaceReply {
            revision,
            total: self.total,
            children,
            omitted: self.omitted,
            quotas: Vec::new(),
            separator: self.separator,
        }
    }
}
