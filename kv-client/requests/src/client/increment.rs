//! Atomic increments, alone or as steps of a transaction.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use super::commit::Commit;
use super::store::{CommitOptions, Settled};
use crate::api::{Increment, Increments, Performed, Transaction};
use crate::client::{Client, Write};
use crate::into_bytes::IntoBytes;
use crate::outcome::WriteError;

/// Result of [`Client::increment`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Incremented {
    /// New value.
    pub value: i64,
    /// Revision of the write.
    pub revision: u64,
}

/// Result of a transaction with [increments](Commit::increment).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counted {
    /// Results of the operations, and after them that of a put for each increment.
    pub performed: Performed,
    /// New values in the order of the increments. Empty if a condition did not hold, or if their results are
    /// [`Compacted`](crate::api::OperationResult::Compacted), which needs a late retry of a very large transaction.
    pub values: Vec<i64>,
}

impl Client {
    /// Adds `by` to the number in a key, exactly once, however often the request has to be sent.
    ///
    /// The value is decimal text. A missing key counts as 0, and an existing one keeps its lease.
    ///
    /// # Errors
    /// [`WriteError::NotCommitted`] for the reasons of any write, or if the value or the sum is not an `i64`. After
    /// [`WriteError::Unknown`], [resolve](Client::resolve) the token: a second increment could count twice.
    pub async fn increment<K>(&self, key: impl IntoBytes<K>, by: i64) -> Result<Incremented, WriteError> {
        self.increment_with(Increment::new(key, by)).await
    }

    /// As [`Client::increment`], with bounds or a time to live.
    ///
    /// # Errors
    /// Also [`Reason::ConditionFailed`](crate::Reason::ConditionFailed) if the sum would be outside the bounds.
    pub async fn increment_with(&self, increment: Increment) -> Result<Incremented, WriteError> {
        let options = &CommitOptions { increments: Increments(vec![increment]), ..CommitOptions::default() };
        let empty = &Transaction::default();
        let send = |write: Write| async move {
            let token = write.name();
            let Settled { outcome, values, .. } = write.commit_in_cluster(empty, options).await?;
            let revision = outcome.committed()?.revision;
            // An answer without the value is malformed, and so proves nothing.
            let &value = values.first().ok_or(WriteError::Unknown(token))?;
            Ok(Incremented { value, revision })
        };
        self.in_session(send).await
    }
}

impl<'a> Commit<'a> {
    /// Adds an [increment](Client::increment) after the operations in `then`. A transaction can have 16, and each counts
    /// as two operations. If one is refused, the whole transaction is not committed.
    pub fn increment<K>(self, key: impl IntoBytes<K>, by: i64) -> Counting<'a> {
        self.increment_with(Increment::new(key, by))
    }

    /// As [`Commit::increment`], with bounds or a time to live. The bounds are a further condition of the transaction.
    pub fn increment_with(mut self, increment: Increment) -> Counting<'a> {
        self.options.increments.0.push(increment);
        Counting(self)
    }

    /// As [`Commit::increment`], for any number of them.
    pub fn with_increments(mut self, increments: Increments) -> Counting<'a> {
        self.options.increments = increments;
        Counting(self)
    }
}

/// Future of [`Commit::increment`].
#[derive(Debug)]
#[must_use = "a transaction is not sent until this is awaited"]
pub struct Counting<'a>(Commit<'a>);

impl Counting<'_> {
    /// Adds an increment of another key.
    pub fn increment<K>(self, key: impl IntoBytes<K>, by: i64) -> Self {
        self.0.increment(key, by)
    }

    /// Adds an increment of another key, with bounds or a time to live.
    pub fn increment_with(self, increment: Increment) -> Self {
        self.0.increment_with(increment)
    }
}

impl Future for Counting<'_> {
    type Output = Result<Counted, WriteError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Settled { outcome, values, .. } = ready!(self.0.poll_settled(cx))?;
        Poll::Ready(Ok(Counted { performed: outcome.committed()?, values }))
    }
}
