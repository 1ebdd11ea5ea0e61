//! Watches that follow changes across nodes.

use std::time::Duration;

use super::watcher::{Cursor, LongPoll, Watcher};
use crate::api::{At, KeyChange, KeyRange, KvClient, WatchRequest};
use crate::client::{Client, TIMEOUT_DEFAULT};
use crate::outcome::Refusal;
use crate::request::retry::Kind;

/// Changes of a range of keys, from the deprecated [`Client::watch`]. [`Changes`](crate::Changes) replaces it.
#[derive(Clone, Debug)]
pub struct Watch(Watcher<WatchPoll>);

#[derive(Clone, Copy, Debug)]
struct WatchPoll;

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
        Self(Watcher::new(WatchPoll, client, keys, At { cluster: None, revision }))
    }

    /// As [`Changes::outage_timeout`](crate::Changes::outage_timeout).
    #[must_use]
    pub fn outage_timeout(self, timeout: Duration) -> Self {
        Self(self.0.outage_timeout(timeout))
    }

    /// As [`Changes::next`](crate::Changes::next), without metadata.
    ///
    /// # Errors
    /// As [`Changes::next`](crate::Changes::next).
    pub async fn next(&mut self) -> Result<Vec<KeyChange>, Refusal> {
        self.0.next().await
    }

    /// Returns the revision up to which every change was returned. A new watch can start after it.
    pub fn revision(&self) -> u64 {
        self.0.at().revision
    }
}

impl LongPoll for WatchPoll {
    type Change = KeyChange;

    const NAMES_CLUSTER: bool = false;

    async fn fetch(
        self,
        cursor: &mut Cursor,
        after: At,
        wait_ms: u32,
    ) -> Result<(Vec<KeyChange>, At), Refusal> {
        let Cursor { client, keys, large, .. } = cursor;
        let request = WatchRequest { keys: keys.clone(), after: after.revision, wait_ms };
        let kind = Kind::Watching(Duration::from_millis(wait_ms.into()));
        let reply = match client.ask(kind, |node: &KvClient| node.watch(request.clone())).await {
            Ok(reply) => reply,
            Err(refusal) => large.read(client, &request.into_changes(), refusal).await?.into_watch(),
        };
        large.forget();
        Ok((reply.changes, At { cluster: None, revision: reply.revision }))
    }
}

/// Maximum time for which a node may hold a request. Meanwhile, only keep-alives are sent, which also show
/// whether the node has failed. The answer moves the watch on, so that it can continue at another node even
/// if the history there is short.
const WAIT_MS: u32 = 10_000;
/// The same for a client whose timeout is too short for keep-alives. It is below their interval of 3 s, so
/// that a watch without changes sends only its requests.
pub(crate) const WAIT_SHORT_MS: u32 = 2_750;
