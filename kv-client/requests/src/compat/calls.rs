//! Earlier ways to read, watch and commit. [`Client::read`], [`Client::follow`] and [`Client::commit`] replace them.
//!
//! `range`, `watch`, `changes` and `txn` send the requests of the first protocol, which every version of the server has.

use std::time::Duration;

use crate::api::{
    ChangesReply, ChangesRequest, KeyRange, KvClient, KvStoreClient, RangeReply, RangeRequest, Terms,
    Transaction, Txn, WatchReply, WatchRequest, WriteOp,
};
use crate::client::store::CommitOutcome;
use crate::client::watch::Watch;
use crate::client::{Client, Write};
use crate::outcome::{Outcome, Refusal};
use crate::request::retry::Kind;

impl Client {
    /// Reads a page of a range of keys. The next page begins at [`RangeReply::next`], and can be of a later
    /// revision.
    ///
    /// # Errors
    /// Fails if the read was not served in time.
    #[deprecated(note = "use `read` or `read_all`, whose pages are of one revision")]
    pub async fn range(&self, request: RangeRequest) -> Result<RangeReply, Refusal> {
        request.keys.check()?;
        let reply = self.ask(Kind::Question, |node: &KvClient| node.range(request.clone())).await?;
        self.follow_hint(reply.leader.as_ref());
        Ok(reply)
    }

    /// Follows the changes of `keys` after `revision`. With the revision of a page from [`Client::range`], no
    /// later change is missed.
    #[deprecated(note = "use `follow`, which notices a restored cluster")]
    pub fn watch(&self, keys: KeyRange, revision: u64) -> Watch {
        Watch::new(self.clone(), keys, revision)
    }

    /// Requests the changes of keys after a revision, once. [`Client::watch`] repeats this request.
    ///
    /// # Errors
    /// Fails if the request was not answered in time, or if the node no longer has all changes.
    #[deprecated(note = "use `follow`")]
    pub async fn changes(&self, request: WatchRequest) -> Result<WatchReply, Refusal> {
        request.keys.check()?;
        let wait = Duration::from_millis(request.wait_ms.into());
        self.ask(Kind::Waiting(wait), |node: &KvClient| node.watch(request.clone())).await
    }

    /// Requests the changes of keys after a revision, once. [`Client::follow`] repeats this request, and reads
    /// the previous values for which one answer has no room ([`Change::previous_request`](crate::api::Change::previous_request)).
    ///
    /// # Errors
    /// Fails if the request was not answered in time, or if changes after the revision are no longer kept.
    #[deprecated(note = "use `follow`, and `Changes::poll` to return after a few seconds")]
    pub async fn next_changes(&self, request: ChangesRequest) -> Result<ChangesReply, Refusal> {
        request.keys.check()?;
        let wait = Duration::from_millis(request.wait_ms.into());
        let remote = |node: &KvStoreClient| node.changes(request.clone());
        self.ask(Kind::Waiting(wait), remote).await
    }

    /// Changes several keys at one revision if all conditions hold; otherwise changes none.
    #[deprecated(note = "use `commit`")]
    pub async fn txn(&self, txn: Txn) -> Outcome {
        self.write(WriteOp::Txn(txn)).await
    }

    /// Commits a transaction whose new lease belongs to its key.
    #[deprecated(note = "use `commit(transaction).with_bound_lease()`")]
    pub async fn commit_bound(&self, transaction: Transaction) -> CommitOutcome {
        self.commit(transaction).with_bound_lease().await
    }

    /// Commits a transaction with terms.
    #[deprecated(note = "use `commit(transaction).with_terms(terms)`")]
    pub async fn commit_with(&self, transaction: Transaction, terms: Terms) -> CommitOutcome {
        self.commit(transaction).with_terms(terms).await
    }

    /// Commits a transaction, and returns its results as one answer holds them.
    #[deprecated(note = "use `commit(transaction).first_page_only()`")]
    pub async fn commit_paged(&self, transaction: Transaction, terms: Option<Terms>) -> CommitOutcome {
        let commit = self.commit(transaction).first_page_only();
        match terms {
            Some(terms) => commit.with_terms(terms).await,
            None => commit.await,
        }
    }
}

impl Write {
    /// As [`Client::commit_bound`], as this write.
    #[deprecated(note = "use `commit(transaction).with_bound_lease()`")]
    pub async fn commit_bound(self, transaction: Transaction) -> CommitOutcome {
        self.commit(transaction).with_bound_lease().await
    }
}
