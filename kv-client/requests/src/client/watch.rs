//! Watches that follow changes across nodes.

use std::time::Duration;

use super::large_revision::LargeRevision;
use crate::api::{At, KeyChange, KeyRange, KvClient, WatchRequest};
use crate::client::{Client, TIMEOUT_DEFAULT};
use crate::outcome::Refusal;
use crate::request::retry::Kind;

/// Changes of a range of keys, from the deprecated [`Client::watch`]. [`Changes`](crate::Changes) replaces it.
#[derive(Clone, Debug)]
pub struct Watch {
    client: Client,
    keys: KeyRange,
    after: At,
    large: LargeRevision,
}

impl Client {
    /// Returns the time for which a node may hold the next request of a watch.
    pub(crate) fn watch_wait_ms(&self) -> u32 {
        let wait_ms = if self.timeout() < TIMEOUT_DEFAULT { WAIT_SHORT_MS } else { WAIT_MS };
        // The random part keeps thousands of watches that started together from sending their requests at the
        // same time.
        wait_ms - self.random_below(wait_ms / 5)
    }
}

impl Watch {
    pub(crate) fn new(client: Client, keys: KeyRange, revision: u64) -> Self {
        Self { client, keys, after: At { cluster: None, revision }, large: LargeRevision::default() }
    }

    /// Waits for the next changes. They belong to one or more revisions, and a transaction is never split.
    /// Dropping the future loses nothing.
    ///
    /// # Errors
    /// Fails if no node that hears from a leader showed itself within the client's timeout. No change is
    /// lost, and the call can be repeated. After [`KvError::Compacted`](crate::api::KvError::Compacted),
    /// changes are missing, and the keys must be read again.
    pub async fn next(&mut self) -> Result<Vec<KeyChange>, Refusal> {
        loop {
            let turn = self.client.poll_turn(&self.keys, &mut self.after).await?;
            let wait_ms = turn.wait_ms;
            let request = WatchRequest { keys: self.keys.clone(), after: self.after.revision, wait_ms };
            request.keys.check()?;
            let kind = Kind::Watching(Duration::from_millis(wait_ms.into()));
            let reply = match self.client.ask(kind, |node: &KvClient| node.watch(request.clone())).await {
                Ok(reply) => reply,
                Err(refusal) => {
                    self.large.read(&self.client, &request.into_changes(), refusal).await?.into_watch()
                }
            };
            self.large.forget();
            // This request names no cluster.
            self.after = At { cluster: None, revision: self.after.revision.max(reply.revision) };
            if !reply.changes.is_empty() {
                return Ok(reply.changes);
            }
        }
    }

    /// Returns the revision up to which every change was returned. A new watch can start after it.
    pub fn revision(&self) -> u64 {
        self.after.revision
    }
}

/// Maximum time for which a node may hold a request. Meanwhile, only keep-alives are sent, which also show
/// whether the node has failed. The answer moves the watch on, so that it can continue at another node even
/// if the history there is short.
const WAIT_MS: u32 = 10_000;
/// The same for a client whose timeout is too short for keep-alives. It is below their interval of 3 s, so
/// that a watch without changes sends only its requests.
pub(crate) const WAIT_SHORT_MS: u32 = 2_750;
