//! Client for changes and versions with their writers ([`KvAudit`](crate::api::KvAudit)).

use std::time::Duration;

use crate::api::{
    At, AuditRequest, AuditedChange, HistoryReply, KeyRange, KvAuditClient, KvError, VersionsRequest,
    check_key,
};
use crate::client::Client;
use crate::outcome::Refusal;
use crate::request::retry::Kind;

impl Client {
    /// Returns the kept versions of a key with their writers, newest first. Nodes of earlier versions know no
    /// writers.
    ///
    /// # Errors
    /// Fails if the read was not served in time.
    pub async fn history(&self, request: VersionsRequest) -> Result<HistoryReply, Refusal> {
        check_key(&request.key)?;
        match self.ask(Kind::Question, |node: &KvAuditClient| node.history(request.clone())).await {
            // An older node does not have this request.
            Err(Refusal::Node(error @ KvError::Denied { .. })) if error.auth_error().is_none() => {
                let versions = self.versions(request).await?;
                let writers = vec![None; versions.versions.len()];
                Ok(HistoryReply { versions, writers })
            }
            reply => reply,
        }
    }

    /// Follows the changes of `keys` after a revision with their writers, and without their values.
    pub fn audit(&self, keys: KeyRange, after: At) -> Audit {
        Audit { client: self.clone(), keys, after }
    }
}

/// Changes of a range of keys with their writers, each returned once and in order, whichever node is asked.
#[derive(Clone, Debug)]
pub struct Audit {
    client: Client,
    keys: KeyRange,
    after: At,
}

impl Audit {
    /// Waits for the next changes. Those of one revision are never split. Dropping the future loses nothing.
    ///
    /// # Errors
    /// As [`Changes::next`](crate::Changes::next).
    pub async fn next(&mut self) -> Result<Vec<AuditedChange>, Refusal> {
        loop {
            let turn = self.client.poll_turn(&self.keys, &mut self.after).await?;
            // The first answer names the cluster. A later one that took its place must not continue this.
            let wait_ms = if self.after.cluster.is_none() { 0 } else { turn.wait_ms };
            let changes = self.ask(wait_ms).await?;
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
    }

    /// As [`Audit::next`], but returns at once, perhaps without changes. [`Audit::at`] has then moved on, unless
    /// there are no later changes.
    ///
    /// # Errors
    /// As [`Audit::next`].
    pub async fn poll(&mut self) -> Result<Vec<AuditedChange>, Refusal> {
        self.ask(0).await
    }

    /// Returns the revision up to which every change was returned.
    pub fn at(&self) -> At {
        self.after
    }

    async fn ask(&mut self, wait_ms: u32) -> Result<Vec<AuditedChange>, Refusal> {
        let request = AuditRequest { keys: self.keys.clone(), after: self.after, wait_ms };
        request.keys.check()?;
        let kind = Kind::Watching(Duration::from_millis(wait_ms.into()));
        let reply = self.client.ask(kind, |node: &KvAuditClient| node.audit(request.clone())).await?;
        let revision = self.after.revision.max(reply.revision);
        self.after = At { cluster: Some(reply.cluster), revision };
        Ok(reply.changes)
    }
}
