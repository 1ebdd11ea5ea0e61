//! Reads with metadata.

use bytes::Bytes;
use kv_client::api::{At, Consistency, Item, KeyRange, KvError, ReadReply, ReadRequest, Wanted, check_key};
use kv_client::{Client, Refusal};
use serde::Serialize;

use super::context::Context;
use crate::cli::Exit;
use crate::cli::io::lease_id::LeaseId;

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

/// Reads one key, at the present or an earlier revision.
pub(crate) async fn key(
    client: &Client,
    key: &Bytes,
    at: Option<At>,
    consistency: Consistency,
) -> Result<ReadReply, Refusal> {
    check_key(key)?;
    let request =
        ReadRequest { keys: KeyRange::of_key(key.clone()), at, limit: 1, what: Wanted::Values, consistency };
    client.read(request).await
}

/// Returns the revision of the store. The client needs the right to read `keys`.
pub(crate) async fn revision(
    client: &Client,
    keys: KeyRange,
    consistency: Consistency,
) -> Result<At, Refusal> {
    let page = client.read(ReadRequest { keys, at: None, limit: 1, what: Wanted::Keys, consistency }).await?;
    Ok(At { cluster: Some(page.cluster), revision: page.revision })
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
