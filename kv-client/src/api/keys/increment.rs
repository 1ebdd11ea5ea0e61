//! Increments: steps of a transaction that add to numbers. They travel beside it, because programs match on all variants
//! of [`Operation`].

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::{Attach, CommitAnswer, CommitRequest, KvError, Operation, Terms, Transaction};

/// Keys, and the numbers to add to them. They follow the operations in `then`, if all conditions hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Increments(pub Vec<(Bytes, i64)>);

/// Request to commit a transaction with increments exactly once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncrementRequest {
    /// Name of the write, and its transaction, which may be empty.
    #[serde(rename = "r")]
    pub request: CommitRequest,
    /// Terms of the transaction.
    #[serde(rename = "t")]
    pub terms: Option<Terms>,
    /// Increments.
    #[serde(rename = "a")]
    pub increments: Increments,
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
    /// Maximum number in a transaction. The new values must fit into the record from which a retry is answered.
    pub const COUNT_MAX: usize = 16;
    /// Size in bytes of the longest number, which has a sign and 19 digits.
    pub const TEXT_SIZE_MAX: usize = 20;

    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks their number.
    ///
    /// # Errors
    /// [`KvError::TooManyKeys`].
    pub fn check(&self) -> Result<(), KvError> {
        if self.0.len() > Self::COUNT_MAX {
            return Err(KvError::TooManyKeys { count: self.0.len() as u64, max: Self::COUNT_MAX as u64 });
        }
        Ok(())
    }

    /// Returns the transaction as limits, rights and the audit log see it: each increment is a get and a put.
    pub fn spelled_out<'a>(&self, transaction: &'a Transaction) -> Cow<'a, Transaction> {
        let mut spelled = Cow::Borrowed(transaction);
        for (key, by) in &self.0 {
            let put = Operation::put_with(key.clone(), by.to_string(), Attach::Keep);
            spelled.to_mut().then.extend([Operation::get(key.clone()), put]);
        }
        spelled
    }
}
