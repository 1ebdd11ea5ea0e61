//! Increments: steps of a transaction that add to numbers. They travel beside it, because programs match on all variants
//! of [`Operation`].

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::leases::lease::check_ttl;
use crate::api::{Attach, CommitAnswer, CommitRequest, Denial, KvError, Operation, Transaction, TxnOptions};
use crate::into_bytes::IntoBytes;

/// Addition to the number in a key, with optional bounds and a time to live.
///
/// The bounds are a condition on the sum. In a transaction, its number is the count of the other conditions plus the
/// position of the increment, from 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Increment {
    /// Key.
    #[serde(rename = "k")]
    pub key: Bytes,
    /// Number to add.
    #[serde(rename = "b")]
    pub by: i64,
    /// Lowest sum that is allowed.
    #[serde(rename = "l")]
    pub min: Option<i64>,
    /// Highest sum that is allowed.
    #[serde(rename = "h")]
    pub max: Option<i64>,
    /// Time to live of the key in milliseconds, if the increment creates it.
    #[serde(rename = "t")]
    pub ttl_ms: Option<u64>,
}

impl Increment {
    /// Creates an increment without bounds. A negative `by` subtracts.
    pub fn new<K>(key: impl IntoBytes<K>, by: i64) -> Self {
        Self { key: key.into_bytes(), by, min: None, max: None, ttl_ms: None }
    }

    /// Requires that the sum is at least `min`.
    #[must_use]
    pub fn min(self, min: impl Into<Option<i64>>) -> Self {
        Self { min: min.into(), ..self }
    }

    /// Requires that the sum is at most `max`.
    #[must_use]
    pub fn max(self, max: impl Into<Option<i64>>) -> Self {
        Self { max: max.into(), ..self }
    }

    /// Makes the key expire after `ttl`, if the increment creates it. An existing key keeps its lease, or stays without one.
    ///
    /// A transaction grants only one lease, so its increments cannot have different times.
    #[must_use]
    pub fn ttl(self, ttl: impl Into<Option<Duration>>) -> Self {
        Self { ttl_ms: ttl.into().map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)), ..self }
    }

    /// Returns whether it has a minimum or a maximum.
    pub fn has_bounds(&self) -> bool {
        self.min.is_some() || self.max.is_some()
    }
}

/// Increments of a transaction. They follow the operations in `then`, if all conditions and bounds hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Increments(pub Vec<Increment>);

/// Request to commit a transaction with increments exactly once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncrementRequest {
    /// Name of the write, and its transaction, which may be empty.
    #[serde(rename = "r")]
    pub request: CommitRequest,
    /// Options of the transaction.
    #[serde(rename = "t")]
    pub options: Option<TxnOptions>,
    /// Keys, and the numbers to add to them.
    #[serde(rename = "a")]
    pub increments: Vec<(Bytes, i64)>,
}

/// As [`IncrementRequest`], with bounds or a time to live.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncrementWithRequest {
    /// Name of the write, and its transaction, which may be empty.
    #[serde(rename = "r")]
    pub request: CommitRequest,
    /// Options of the transaction.
    #[serde(rename = "t")]
    pub options: Option<TxnOptions>,
    /// Increments.
    #[serde(rename = "a")]
    pub increments: Vec<Increment>,
}

impl From<IncrementRequest> for IncrementWithRequest {
    fn from(IncrementRequest { request, options, increments }: IncrementRequest) -> Self {
        let increments = increments.into_iter().map(|(key, by)| Increment::new(key, by)).collect();
        Self { request, options, increments }
    }
}

/// Answer to an [`IncrementRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncrementAnswer {
    /// Outcome. Each increment has the result of a put, after those of the operations.
    #[serde(rename = "a")]
    pub answer: CommitAnswer,
    /// New values, if the increments were performed.
    #[serde(rename = "v")]
    pub values: Vec<i64>,
}

impl Increments {
    /// Maximum number in a transaction.
    pub const COUNT_MAX: usize = 16;
    /// Size in bytes of the longest number, which has a sign and 19 digits.
    pub const TEXT_SIZE_MAX: usize = 20;

    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether none has a bound or a time to live.
    pub fn are_plain(&self) -> bool {
        self.0.iter().all(|increment| !increment.has_bounds() && increment.ttl_ms.is_none())
    }

    /// Returns the keys, and the numbers to add to them.
    pub fn pairs(&self) -> Vec<(Bytes, i64)> {
        self.0.iter().map(|increment| (increment.key.clone(), increment.by)).collect()
    }

    /// Returns the time to live of the lease for the keys that they create.
    pub fn ttl_ms(&self) -> Option<u64> {
        self.0.iter().find_map(|increment| increment.ttl_ms)
    }

    /// Checks their number, their bounds and their times to live.
    ///
    /// # Errors
    /// [`KvError::TooManyKeys`], or [`KvError::Denied`] if they contradict themselves or their transaction.
    pub fn check(&self, transaction: &Transaction, options: Option<&TxnOptions>) -> Result<(), KvError> {
        self.check_as(transaction, options, Self::denial)
    }

    /// As [`Increments::check`]. `contradicts` makes the error from the words that describe a contradiction.
    ///
    /// # Errors
    /// As [`Increments::check`].
    pub fn check_as<E: From<KvError>>(
        &self,
        transaction: &Transaction,
        options: Option<&TxnOptions>,
        contradicts: fn(&'static str) -> E,
    ) -> Result<(), E> {
        if self.0.len() > Self::COUNT_MAX {
            return Err(
                KvError::TooManyKeys { count: self.0.len() as u64, max: Self::COUNT_MAX as u64 }.into()
            );
        }
        if let Some(why) = self.contradiction(transaction, options) {
            return Err(contradicts(why));
        }
        Ok(self.ttl_ms().map_or(Ok(()), check_ttl)?)
    }

    /// Returns the way in which they contradict themselves or their transaction, if they do.
    fn contradiction(&self, transaction: &Transaction, options: Option<&TxnOptions>) -> Option<&'static str> {
        if self.0.iter().filter_map(|it| it.min.zip(it.max)).any(|(min, max)| min > max) {
            return Some("the minimum is above the maximum");
        }

        let ttl_ms = self.ttl_ms()?;
        let times_differ = self.0.iter().filter_map(|it| it.ttl_ms).any(|other| other != ttl_ms);
        if times_differ || transaction.grant_ms.is_some() {
            return Some("a transaction can have only one time to live");
        }
        options.map(|_| "a time to live cannot be combined with terms")
    }

    /// Returns the error that clients recognize as [`Denial::Increment`].
    pub fn denial(why: &str) -> KvError {
        KvError::Denied { reason: format!("{}: {why}", Denial::INCREMENT) }
    }

    /// Describes the failure of condition `number`, if that is a bound and not one of the `condition_count` others.
    pub fn explain_failure(&self, number: u32, condition_count: usize) -> Option<String> {
        let Increment { key, by, min, max, .. } =
            self.0.get((number as usize).checked_sub(condition_count + 1)?)?;
        let outside = match (min, max) {
            (Some(min), Some(max)) => format!("outside the bounds {min} to {max}"),
            (Some(min), None) => format!("below the minimum of {min}"),
            (None, Some(max)) => format!("above the maximum of {max}"),
            (None, None) => return None,
        };
        Some(format!("adding {by} would leave `{}` {outside}", String::from_utf8_lossy(key).escape_debug()))
    }

    /// Returns the transaction as limits, rights and the audit log see it: each increment is a get and a put.
    pub fn spelled_out<'a>(&self, transaction: &'a Transaction) -> Cow<'a, Transaction> {
        let mut spelled = Cow::Borrowed(transaction);
        for Increment { key, by, .. } in &self.0 {
            let put = Operation::put_with(key.clone(), by.to_string(), Attach::Keep);
            spelled.to_mut().then.extend([Operation::get(key.clone()), put]);
        }
        spelled
    }
}
