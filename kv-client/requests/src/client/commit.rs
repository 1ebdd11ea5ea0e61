//! Transaction that is about to be committed, and its options.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use super::store::{CommitOptions, CommitOutcome, Settled};
use crate::api::{Transaction, TxnOptions};
use crate::client::{Client, Write};
use crate::outcome::WriteError;

impl Client {
    /// Commits a transaction exactly once, however often the request has to be sent. Await the result, or set one of
    /// its options first.
    ///
    /// The results are complete: what one answer cannot hold is read afterwards, with further requests.
    pub fn commit(&self, transaction: Transaction) -> Commit<'_> {
        Commit::new(Sender::Client(self), transaction)
    }
}

impl Write {
    /// As [`Client::commit`], as this write.
    pub fn commit(self, transaction: Transaction) -> Commit<'static> {
        Commit::new(Sender::Write(Box::new(self)), transaction)
    }
}

/// Future of [`Client::commit`]. Nothing is sent until it is awaited, and its options must be set before that.
#[must_use = "a transaction is not sent until this is awaited"]
pub struct Commit<'a> {
    /// Taken by the first poll.
    unsent: Option<(Sender<'a>, Transaction)>,
    pub(super) options: CommitOptions,
    sent: Option<Sent<'a>>,
}

type Sent<'a> = Pin<Box<dyn Future<Output = Result<Settled, WriteError>> + Send + 'a>>;

/// Source of the name of the write.
enum Sender<'a> {
    Client(&'a Client),
    Write(Box<Write>),
}

impl<'a> Commit<'a> {
    fn new(sender: Sender<'a>, mut transaction: Transaction) -> Self {
        transaction.decide_leases();
        Self { unsent: Some((sender, transaction)), options: CommitOptions::default(), sent: None }
    }

    /// Adds conditions on whole ranges, or chooses the id of the new lease.
    pub fn with_options(mut self, txn_options: TxnOptions) -> Self {
        self.options.txn_options = Some(txn_options);
        self
    }

    /// Binds the new lease to the one key that is put with it: the lease ends soon after that key was removed or has
    /// another lease. A transaction with [options](Self::with_options) is refused.
    pub fn with_bound_lease(mut self) -> Self {
        self.options.is_bound = true;
        self
    }

    /// Leaves the results as one answer holds them: all ranges together end after
    /// [`PAGE_SIZE_FULL`](crate::api::PAGE_SIZE_FULL) bytes. This limits the memory of the caller, which can read the
    /// rest at [`Performed::seen`](crate::api::Performed::seen).
    pub fn first_page_only(mut self) -> Self {
        self.options.is_paged = true;
        self
    }

    pub(super) fn poll_settled(&mut self, cx: &mut Context<'_>) -> Poll<Result<Settled, WriteError>> {
        if let Some((sender, transaction)) = self.unsent.take() {
            let options = std::mem::take(&mut self.options);
            self.sent = Some(Box::pin(send(sender, transaction, options)));
        }
        self.sent.as_mut().expect("the first poll has sent it").as_mut().poll(cx)
    }
}

impl Future for Commit<'_> {
    type Output = CommitOutcome;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<CommitOutcome> {
        self.poll_settled(cx).map(|sent| sent.map_or_else(CommitOutcome::from, |settled| settled.outcome))
    }
}

async fn send(
    sender: Sender<'_>,
    transaction: Transaction,
    options: CommitOptions,
) -> Result<Settled, WriteError> {
    match sender {
        Sender::Client(client) => client.commit_in_cluster(&transaction, &options).await,
        Sender::Write(write) => write.commit_in_cluster(&transaction, &options).await,
    }
}

impl fmt::Debug for Commit<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Commit").field("is_sent", &self.sent.is_some()).finish_non_exhaustive()
    }
}
