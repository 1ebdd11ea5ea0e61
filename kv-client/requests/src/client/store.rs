//! Client for history, transactions and leases ([`Kv`](crate::api::Kv)).

use std::time::Duration;

use bytes::Bytes;
use raft_types::Token;
use rpc_core::rpc::Remote;

use super::poll_time::WAIT_SHORT_MS;
use super::watcher::{Cursor, LongPoll, Watcher};
use super::{large_cas, results};
use crate::api::{
    At, BOUND_LEASE, Change, ChangesRequest, CommitAnswer, CommitReply, CommitRequest, CommitWithRequest,
    Consistency, Hint, IncrementAnswer, IncrementRequest, IncrementWithRequest, Increments, Item, KeyRange,
    KvClient, KvError, LeaseKeysReply, LeaseKeysRequest, LeasesReply, LeasesRequest, PAGE_KEYS_MAX,
    Performed, ReadReply, ReadRequest, RenewRequest, Renewed, TXN_SIZE_MAX, Transaction, TxnOptions,
    VersionsReply, VersionsRequest, Wanted,
};
use crate::client::{Client, Write, WriteId};
use crate::outcome::{Reason, Refusal, WriteError};
use crate::request::retry::Kind;

/// Outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a transaction may be not committed, or its outcome unknown"]
pub enum CommitOutcome {
    /// One of the branches was performed, durably on a majority.
    Committed(Performed),
    /// The transaction has no effect and never will. It may be repeated as a new one.
    NotCommitted(Reason),
    /// The transaction may have taken effect, or may still do so: [`Client::resolve`] settles it.
    Unknown(Token),
}

impl Client {
    /// Reads a page of keys with their metadata, at the present or an earlier revision. [`ReadRequest::next`] returns
    /// the request for the next page of the same revision.
    ///
    /// # Errors
    /// Fails if the read was not served in time, or if the revision is not kept or not reached yet.
    pub async fn read(&self, request: ReadRequest) -> Result<ReadReply, Refusal> {
        request.keys.check()?;
        let reply = self.ask(Kind::Question, |node: &KvClient| node.read(request.clone())).await?;
        self.follow_hint(reply.leader.as_ref());
        Ok(reply)
    }

    /// Reads all keys of a range at one revision, however many pages they have. Returns that revision too.
    ///
    /// # Errors
    /// Fails if a page was not served in time, or if the revision is no longer kept when a later page is
    /// read.
    pub async fn read_all(&self, keys: KeyRange, what: Wanted) -> Result<(Vec<Item>, At), Refusal> {
        read_pages(|page| self.read(page), keys, what).await
    }

    /// Returns the kept versions of a key, newest first.
    ///
    /// # Errors
    /// Fails if the read was not served in time.
    pub async fn versions(&self, request: VersionsRequest) -> Result<VersionsReply, Refusal> {
        crate::api::check_key(&request.key)?;
        self.ask(Kind::Question, |node: &KvClient| node.versions(request.clone())).await
    }

    /// Follows the changes of `keys` after a revision, with their metadata. With the revision of a read, no
    /// later change is missed. If `previous` is set, each change contains the state before it, with its value.
    pub fn follow(&self, keys: KeyRange, after: At, previous: bool) -> Changes {
        Changes(Watcher::new(ChangesPoll { previous }, self.clone(), keys, after))
    }

    /// Commits a transaction.
    pub(crate) async fn commit_in_cluster(
        &self,
        transaction: &Transaction,
        options: &CommitOptions,
    ) -> Result<Settled, WriteError> {
        options.check(transaction).map_err(Refusal::from)?;
        self.in_session(|write| write.commit_checked(transaction, options)).await
    }

    /// Extends a lease to its full time to live.
    ///
    /// # Errors
    /// Fails if the request was not answered in time. The lease may have been extended all the same.
    pub async fn renew(&self, request: RenewRequest) -> Result<Renewed, Refusal> {
        self.ask(Kind::Question, |node: &KvClient| node.renew(request)).await
    }

    /// Returns a page of leases.
    ///
    /// # Errors
    /// Fails if the read was not served in time.
    pub async fn leases(&self, request: LeasesRequest) -> Result<LeasesReply, Refusal> {
        self.ask(Kind::Question, |node: &KvClient| node.leases(request)).await
    }

    /// Returns a page of the keys of a lease.
    ///
    /// # Errors
    /// Fails if the read was not served in time.
    pub async fn lease_keys(&self, request: LeaseKeysRequest) -> Result<LeaseKeysReply, Refusal> {
        self.ask(Kind::Question, |node: &KvClient| node.lease_keys(request.clone())).await
    }
}

/// Options of a [`Commit`](crate::Commit).
#[derive(Clone, Debug, Default)]
pub(crate) struct CommitOptions {
    pub(crate) txn_options: Option<TxnOptions>,
    /// The new lease belongs to its key.
    pub(crate) is_bound: bool,
    /// The results are those of one answer.
    pub(crate) is_paged: bool,
    pub(crate) increments: Increments,
}

/// Transaction that a node has answered.
pub(crate) struct Settled {
    pub(crate) outcome: CommitOutcome,
    /// Name of the write, with the cluster that answered.
    pub(crate) token: Token,
    /// New values of its increments.
    pub(crate) values: Vec<i64>,
}

impl CommitOptions {
    fn check(&self, transaction: &Transaction) -> Result<(), KvError> {
        self.increments.check(transaction, self.txn_options.as_ref())?;
        let transaction = self.increments.spelled_out(transaction);
        match &self.txn_options {
            Some(_) if self.is_bound => Err(KvError::Denied {
                reason: "a transaction with a bound lease cannot have terms".to_owned(),
            }),
            Some(txn_options) => transaction.check_with(txn_options),
            None => transaction.check(),
        }
    }
}

impl Write {
    /// As [`Client::commit_in_cluster`], as this write.
    pub(crate) async fn commit_in_cluster(
        self,
        transaction: &Transaction,
        options: &CommitOptions,
    ) -> Result<Settled, WriteError> {
        options.check(transaction).map_err(Refusal::from)?;
        self.commit_checked(transaction, options).await
    }

    async fn commit_checked(
        mut self,
        transaction: &Transaction,
        options: &CommitOptions,
    ) -> Result<Settled, WriteError> {
        let client = self.client().clone();
        let token = self.token;
        self.has_other_orders =
            transaction.when.len() > 1 || transaction.then.len() > 1 || options.increments.0.len() > 1;
        let IncrementAnswer { answer, values } = if options.increments.is_empty() {
            IncrementAnswer { answer: self.send_transaction(transaction, options).await?, values: Vec::new() }
        } else {
            self.send_increments(transaction, options).await?
        };
        let mut outcome = answer.reply.into();
        if let CommitOutcome::Committed(performed) = &mut outcome
            && !options.is_paged
        {
            results::complete(&client, token.cluster, transaction, performed).await;
        }
        Ok(Settled { outcome, token, values })
    }

    async fn send_transaction(
        self,
        transaction: &Transaction,
        options: &CommitOptions,
    ) -> Result<CommitAnswer, WriteError> {
        // Boxed because they are large, and few transactions need them.
        if transaction.size() > TXN_SIZE_MAX
            && let Some(cas) = Box::pin(self.client().cas_for_older_nodes(transaction)).await
        {
            let reply = Box::pin(self.send_checked(&cas)).await?;
            return Ok(CommitAnswer { reply: large_cas::commit_reply(reply), leader: None });
        }

        let request = |names| commit_request(names, transaction);
        let leader: fn(&CommitAnswer) -> Option<&Hint> = |answer| answer.leader.as_ref();
        let txn_options = || options.txn_options.clone();
        let is_bound = options.is_bound;
        let call = |node: &Remote, names| {
            let (node, request) = (node.clone(), request(names));
            match txn_options() {
                Some(options) => KvClient::from(node).commit_with(CommitWithRequest { request, options }),
                None if is_bound => KvClient::from(node).commit(request).extra(BOUND_LEASE, Bytes::new()),
                None => KvClient::from(node).commit(request),
            }
        };
        self.settle(call, leader).await
    }

    async fn send_increments(
        self,
        transaction: &Transaction,
        options: &CommitOptions,
    ) -> Result<IncrementAnswer, WriteError> {
        let call = |node: &KvClient, names| {
            let request = commit_request(names, transaction);
            let txn_options = options.txn_options.clone();
            let increments = &options.increments;
            let call = if increments.are_plain() {
                node.increment(IncrementRequest {
                    request,
                    options: txn_options,
                    increments: increments.pairs(),
                })
            } else {
                node.increment_with(IncrementWithRequest {
                    request,
                    options: txn_options,
                    increments: increments.0.clone(),
                })
            };
            if options.is_bound { call.extra(BOUND_LEASE, Bytes::new()) } else { call }
        };
        self.settle(call, |it: &IncrementAnswer| it.answer.leader.as_ref()).await
    }
}

fn commit_request(names: WriteId, transaction: &Transaction) -> CommitRequest {
    let WriteId { cluster, session, sequence, floor } = names;
    CommitRequest { cluster, session, sequence, floor, transaction: transaction.clone() }
}

impl CommitOutcome {
    /// Converts every outcome except *committed* to an error.
    ///
    /// # Errors
    /// Fails if the transaction is certainly not committed, or its outcome is unknown. [`WriteError`]
    /// distinguishes the two.
    pub fn committed(self) -> Result<Performed, WriteError> {
        match self {
            Self::Committed(performed) => Ok(performed),
            Self::NotCommitted(reason) => Err(WriteError::NotCommitted(reason)),
            Self::Unknown(token) => Err(WriteError::Unknown(token)),
        }
    }

    fn refused(refusal: Refusal) -> Self {
        Self::NotCommitted(Reason::Refused(refusal))
    }
}

impl From<WriteError> for CommitOutcome {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::NotCommitted(reason) => Self::NotCommitted(reason),
            WriteError::Unknown(token) => Self::Unknown(token),
        }
    }
}

impl From<CommitReply> for CommitOutcome {
    fn from(settled: CommitReply) -> Self {
        match settled {
            CommitReply::Committed(performed) => Self::Committed(performed),
            CommitReply::ConditionFailed { revision, modified, number } => {
                let (mod_revision, number) = (modified, Some(number));
                Self::NotCommitted(Reason::ConditionFailed { revision, mod_revision, number })
            }
            CommitReply::RolledBack { revision } => Self::NotCommitted(Reason::RolledBack { revision }),
            CommitReply::Rejected { reason, .. } => Self::refused(KvError::Denied { reason }.into()),
        }
    }
}

/// Reads all keys of a range at one revision, page by page.
pub(crate) async fn read_pages<E, F: Future<Output = Result<ReadReply, E>>>(
    read: impl Fn(ReadRequest) -> F,
    keys: KeyRange,
    what: Wanted,
) -> Result<(Vec<Item>, At), E> {
    let (limit, consistency) = (PAGE_KEYS_MAX, Consistency::Linearizable);
    let mut request = ReadRequest { keys, at: None, limit, what, consistency };
    let mut items = Vec::new();
    loop {
        let page = read(request.clone()).await?;
        let next = request.next(&page);
        items.extend(page.items);
        match next {
            Some(next) => request = next,
            None => return Ok((items, At { cluster: Some(page.cluster), revision: page.revision })),
        }
    }
}

/// Changes of a range of keys, each returned once and in order, whichever node is asked.
#[derive(Clone, Debug)]
pub struct Changes(Watcher<ChangesPoll>);

#[derive(Clone, Copy, Debug)]
struct ChangesPoll {
    previous: bool,
}

impl Changes {
    /// Makes a wait fail once no node that hears from a leader has been reachable for this time. No change is lost, and
    /// the call can be repeated. By default, a watch waits through any outage.
    #[must_use]
    pub fn outage_timeout(self, timeout: Duration) -> Self {
        Self(self.0.outage_timeout(timeout))
    }

    /// Waits for the next changes, through any outage. They belong to one or more revisions, and those of one revision
    /// are never split.
    ///
    /// This method is cancel safe: the next call continues the request of a dropped one. So `select!` or a timeout can
    /// end a wait at any time.
    ///
    /// # Errors
    /// Fails if the refusal is [final](Refusal::is_final), or after the [`Changes::outage_timeout`]. After
    /// [`KvError::Compacted`], changes are missing, and the keys must be read again; so they must after
    /// [`KvError::ForeignCluster`], if another cluster took the place of this one.
    pub async fn next(&mut self) -> Result<Vec<Change>, Refusal> {
        self.0.next().await
    }

    /// As [`Changes::next`], but returns after a few seconds without changes. [`Changes::at`] has then moved
    /// on.
    ///
    /// # Errors
    /// As [`Changes::next`]. Also fails if no node answers within the client's timeout, and can then be repeated.
    pub async fn poll(&mut self) -> Result<Vec<Change>, Refusal> {
        self.0.poll(WAIT_SHORT_MS).await
    }

    /// Returns the revision up to which every change was returned. Another client can continue after it.
    pub fn at(&self) -> At {
        self.0.at()
    }
}

impl LongPoll for ChangesPoll {
    type Change = Change;

    async fn fetch(self, cursor: &mut Cursor, after: At, wait_ms: u32) -> Result<(Vec<Change>, At), Refusal> {
        let Cursor { client, keys, large, .. } = cursor;
        let request = ChangesRequest { keys: keys.clone(), after, wait_ms, previous: self.previous };
        let kind = Kind::Watching(Duration::from_millis(wait_ms.into()));
        let mut reply = match client.ask(kind, |node: &KvClient| node.changes(request.clone())).await {
            Ok(reply) => reply,
            Err(refusal) => large.read(client, &request, refusal).await?,
        };
        large.forget();

        for change in &mut reply.changes {
            if let Some(request) = change.previous_request(reply.cluster) {
                change.previous = client.read(request).await?.items.pop();
            }
        }
        Ok((reply.changes, At { cluster: Some(reply.cluster), revision: reply.revision }))
    }
}
