//! Reads with metadata. Clusters of older versions return keys without it.

use bytes::Bytes;
use kv_client::api::{
    At, Consistency, Entry, GetReply, Item, KeyRange, KvError, RangeReply, RangeRequest, ReadReply,
    ReadRequest, Versioned, Wanted, check_key,
};
use kv_client::{Client, Refusal};
use serde::Serialize;

use super::context::Context;
use crate::cli::Exit;
use crate::cli::io::lease_id::LeaseId;

/// Page of keys.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    pub(crate) reply: ReadReply,
    /// False if the cluster runs an older version.
    pub(crate) has_metadata: bool,
}

/// JSON of the metadata of a key, besides the revision of its last write. All fields are null if the key does
/// not exist.
#[derive(Debug, Serialize)]
pub(crate) struct Metadata {
    create_rev: Option<u64>,
    version: Option<u64>,
    lease: Option<LeaseId>,
}

impl Metadata {
    pub(crate) fn new(item: Option<&Item>) -> Self {
        Self {
            create_rev: item.map(|item| item.created),
            version: item.map(|item| item.version),
            lease: item.and_then(|item| item.lease).map(LeaseId),
        }
    }
}

/// Reads that the cluster supports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Support {
    /// Earlier revisions.
    #[default]
    Revisions,
    /// The present state with metadata.
    Metadata,
    /// The present state.
    Keys,
}

/// Pages of one listing. They are all of one revision if the cluster supports that.
#[derive(Debug)]
pub(crate) struct Pages<'a> {
    client: &'a Client,
    support: Support,
}

impl<'a> Pages<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        Self { client, support: Support::default() }
    }

    /// Reads a page of keys. If `is_fixed`, only the requested revision will do. Otherwise, a refused request
    /// is replaced with one that older versions support, and not tried again for later pages.
    #[expect(deprecated, reason = "every version of the server has this request")]
    pub(crate) async fn read(&mut self, request: &ReadRequest, is_fixed: bool) -> Result<Page, Refusal> {
        loop {
            let at = request.at.filter(|_| self.support == Support::Revisions);
            if self.support == Support::Keys {
                let (keys, limit, consistency) = (request.keys.clone(), request.limit, request.consistency);
                let values = request.what == Wanted::Values;
                return self
                    .client
                    .range(RangeRequest { keys, limit, values, consistency })
                    .await
                    .map(Page::from);
            }
            match self.client.read(ReadRequest { at, ..request.clone() }).await {
                Err(refusal @ Refusal::Node(KvError::Denied { .. })) if !is_fixed && !refusal.is_denial() => {
                    self.support = if at.is_some() { Support::Metadata } else { Support::Keys };
                }
                reply => return Ok(Page { reply: reply?, has_metadata: true }),
            }
        }
    }
}

/// Reads one key, at the present or an earlier revision.
pub(crate) async fn key(
    client: &Client,
    key: &Bytes,
    at: Option<At>,
    consistency: Consistency,
) -> Result<Page, Refusal> {
    check_key(key)?;
    let request =
        ReadRequest { keys: KeyRange::of_key(key.clone()), at, limit: 1, what: Wanted::Values, consistency };
    match client.read(request).await {
        Err(refusal @ Refusal::Node(KvError::Denied { .. })) if at.is_none() && !refusal.is_denial() => {
            key_without_metadata(client, key, consistency).await
        }
        reply => Ok(Page { reply: reply?, has_metadata: true }),
    }
}

/// Reads one key with the request that all versions have.
pub(crate) async fn key_without_metadata(
    client: &Client,
    key: &Bytes,
    consistency: Consistency,
) -> Result<Page, Refusal> {
    let GetReply { value, revision, age, leader } = match consistency {
        Consistency::Linearizable => client.get(key.clone()).await?,
        Consistency::Stale => client.get_stale(key.clone()).await?,
    };
    let entry = value.map(|Versioned { value, mod_revision }| {
        let (key, value) = (key.clone(), Some(value));
        Entry { key, value, mod_revision }
    });
    let entries = entry.into_iter().collect();
    Ok(RangeReply { entries, next: None, revision, age, leader }.into())
}

impl From<RangeReply> for Page {
    fn from(RangeReply { entries, next, revision, age, leader }: RangeReply) -> Self {
        let item = |Entry { key, value, mod_revision: modified }| Item {
            key,
            value,
            created: 0,
            modified,
            version: 0,
            lease: None,
        };
        let items: Vec<_> = entries.into_iter().map(item).collect();
        let count = items.len() as u64;
        let reply = ReadReply { items, count, next, revision, cluster: 0, age, leader };
        Self { reply, has_metadata: false }
    }
}

/// Reports a read that was refused, and returns its exit. `at` is the revision that was requested.
pub(crate) fn refused(context: &Context, what: &str, at: Option<At>, refusal: &Refusal) -> Exit {
    match (at, refusal) {
        (Some(At { revision, .. }), Refusal::Node(KvError::Compacted { after })) => {
            let message = format!(
                "{what}: the state at revision {revision} is no longer kept, the next one is that at {after}"
            );
            context.fail(Exit::NotApplied, refusal.code(), message)
        }
        _ => context.refused(what, refusal),
    }
}
