//! Client for changes and versions with their writers ([`Kv`](crate::api::Kv)).

use std::time::Duration;

use super::watcher::{Cursor, LongPoll, Watcher};
use crate::api::{
    At, AuditRequest, AuditedChange, HistoryReply, KeyRange, KvClient, VersionsRequest, check_key,
};
use crate::client::Client;
use crate::outcome::Refusal;
use crate::request::retry::Kind;

impl Client {
    /// Returns the kept versions of a key with their writers, newest first.
    ///
    /// # Errors
    /// Fails if the read was not served in time.
    pub async fn history(&self, request: VersionsRequest) -> Result<HistoryReply, Refusal> {
        check_key(&request.key)?;
        self.ask(Kind::Question, |node: &KvClient| node.history(request.clone())).await
    }

    /// Follows the changes of `keys` after a revision with their writers, and without their values.
    pub fn audit(&self, keys: KeyRange, after: At) -> Audit {
        Audit(Watcher::new(AuditPoll, self.clone(), keys, after))
    }
}

/// Changes of a range of keys with their writers, each returned once and in order, whichever node is asked.
#[derive(Clone, Debug)]
pub struct Audit(Watcher<AuditPoll>);

#[derive(Clone, Copy, Debug)]
struct AuditPoll;

impl Audit {
    /// As [`Changes::outage_timeout`](crate::Changes::outage_timeout).
    #[must_use]
    pub fn outage_timeout(self, timeout: Duration) -> Self {
        Self(self.0.outage_timeout(timeout))
    }

    /// Waits for the next changes. Those of one revision are never split. Dropping the future loses nothing.
    ///
    /// # Errors
    /// As [`Changes::next`](crate::Changes::next).
    pub async fn next(&mut self) -> Result<Vec<AuditedChange>, Refusal> {
        self.0.next().await
    }

    /// As [`Audit::next`], but returns at once, perhaps without changes. [`Audit::at`] has then moved on, unless
    /// there are no later changes.
    ///
    /// # Errors
    /// As [`Changes::poll`](crate::Changes::poll).
    pub async fn poll(&mut self) -> Result<Vec<AuditedChange>, Refusal> {
        self.0.poll(0).await
    }

    /// Returns the revision up to which every change was returned.
    pub fn at(&self) -> At {
        self.0.at()
    }
}

impl LongPoll for AuditPoll {
    type Change = AuditedChange;

    async fn fetch(
        self,
        cursor: &mut Cursor,
        after: At,
        wait_ms: u32,
    ) -> Result<(Vec<AuditedChange>, At), Refusal> {
        let request = AuditRequest { keys: cursor.keys.clone(), after, wait_ms };
        let kind = Kind::Watching(Duration::from_millis(wait_ms.into()));
        let reply = cursor.client.ask(kind, |node: &KvClient| node.audit(request.clone())).await?;
        Ok((reply.changes, At { cluster: Some(reply.cluster), revision: reply.revision }))
    }
}
