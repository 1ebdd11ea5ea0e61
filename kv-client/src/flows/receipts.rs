//! Effects that happen once, in services that keep their state in the store.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use rpc_core::rpc::codec::{self, CodecError};
use rpc_core::rpc::meta::IdempotencyKey;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::outcome::StepError;
use super::start::is_beyond_limits;
use super::state::record::{encode_result, pack, unpack};
use super::state::retention::KEEP_DEFAULT;
use super::state::store::{DENIED_PAUSE, RETRY_PAUSE, Store};
use crate::Client;
use crate::api::{Condition, Item, Transaction};
use crate::{Reason, WriteError};

/// Answers of a service, stored by the token of the step that asked. An effect and its answer are one
/// transaction, so a repeated call gets the same answer and has no second effect.
///
/// ```
/// use kv_client::api::{Condition, Operation, Test, Transaction};
/// use kv_client::flows::{Receipts, StepError};
/// use rpc_core::rpc::meta::IdempotencyKey;
///
/// /// Takes one piece from the stock. Returns the number that is left.
/// async fn take(client: &kv_client::Client, receipts: &Receipts, key: IdempotencyKey) -> Result<u64, String> {
///     receipts.once(key, || async {
///         let stock = client.get("stock").await?.value;
///         let count = stock.as_ref().and_then(|stock| std::str::from_utf8(&stock.value).ok()?.parse().ok());
///         let left = count.unwrap_or(0_u64).checked_sub(1).ok_or_else(|| StepError::Failed("sold out".to_owned()))?;
///         let is_unchanged = Test::Modified(stock.map_or(0, |stock| stock.mod_revision));
///         let take = Transaction::default()
///             .when(Condition::equal("stock", is_unchanged))
///             .then(Operation::put("stock", left.to_string()));
///         Ok((take, left))
///     }).await
/// }
/// ```
#[derive(Debug)]
pub struct Receipts {
    store: Store,
    name: String,
}

impl Receipts {
    /// Creates the answers of the service `name`. Their keys in the store begin with `NAME/`. They are kept
    /// for [`KEEP_DEFAULT`].
    pub fn new(client: &Client, name: impl Into<String>) -> Self {
        let name = name.into();
        Self { store: Store::new(client, &name, KEEP_DEFAULT), name }
    }

    /// Sets the time for which answers are kept, from a minute to a year. It must not be shorter than that of
    /// the flows that ask.
    #[must_use]
    pub fn keep(self, keep: Duration) -> Self {
        let store = Store::new(&self.store.client, &self.name, keep);
        Self { store, ..self }
    }

    /// Returns the saved answer for this key, or performs the effect and saves its answer. This is for the
    /// methods of services: it returns only once the answer is certain, and its caller limits the time.
    ///
    /// `effect` reads the present state, and returns a transaction with its answer. The transaction needs the
    /// condition that what was read is unchanged; if that fails, `effect` is called again. It must not grant
    /// a lease, and has no second branch. An error [`StepError::Failed`] is saved as the answer. Every other
    /// one leads to a new attempt.
    ///
    /// # Errors
    /// The error that `effect` returned, now or before.
    pub async fn once<T, E, C>(
        &self,
        key: impl Into<IdempotencyKey>,
        mut effect: impl FnMut() -> C,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        E: Serialize + DeserializeOwned,
        C: Future<Output = Result<(Transaction, T), StepError<E>>>,
    {
        let key = key.into();
        loop {
            match self.attempt(key, &mut effect).await {
                Ok(value) => return Ok(value),
                Err(StepError::Failed(error)) => return Err(error),
                Err(StepError::Retry(reason)) => {
                    tracing::warn!(service = self.name, reason, "effect not certain yet");
                    self.store.runtime().sleep(RETRY_PAUSE).await;
                }
                Err(StepError::Stuck(reason)) => {
                    tracing::warn!(service = self.name, reason, "effect not certain until an operator helps");
                    self.store.runtime().sleep(DENIED_PAUSE).await;
                }
            }
        }
    }

    /// As [`Receipts::once`], but returns after one attempt, also if the answer is not certain. This is for
    /// the steps of flows, which attempt it again.
    ///
    /// # Errors
    /// The error that `effect` returned, now or before, or the reason why the answer is not certain.
    pub async fn attempt<T, E, C>(
        &self,
        key: impl Into<IdempotencyKey>,
        mut effect: impl FnMut() -> C,
    ) -> Result<T, StepError<E>>
    where
        T: Serialize + DeserializeOwned,
        E: Serialize + DeserializeOwned,
        C: Future<Output = Result<(Transaction, T), StepError<E>>>,
    {
        let IdempotencyKey { client, sequence } = key.into();
        let key = Bytes::from(format!("{}/{client:032x}-{sequence}", self.name));
        loop {
            if let Some(saved) = self.store.item(&key).await?.0 {
                return decode(&saved).map_err(|error| {
                    StepError::Stuck(format!("the saved answer does not fit its type: {error}"))
                })?;
            }
            let (effect, answer) = match effect().await {
                Ok((effect, value)) => (effect, Ok(value)),
                Err(StepError::Failed(error)) => (Transaction::default(), Err(error)),
                Err(error) => return Err(error),
            };
            let encoded = pack(&encode_result(&answer).map_err(StepError::Stuck)?);
            // Of several transactions with the same key, at most one finds no answer and takes effect.
            let effect = Transaction { otherwise: None, ..effect }.when(Condition::absent(key.clone()));
            match self.store.commit_kept(effect, key.clone(), encoded).await {
                Ok(_) => return answer.map_err(StepError::Failed),
                // Something has changed since it was read.
                Err(WriteError::NotCommitted(Reason::ConditionFailed { .. })) => {}
                Err(WriteError::NotCommitted(Reason::Refused(refusal))) if is_beyond_limits(&refusal) => {
                    return Err(StepError::Stuck(refusal.to_string()));
                }
                Err(error) if error.is_denial() => return Err(StepError::Stuck(error.to_string())),
                Err(error) => return Err(StepError::Retry(error.to_string())),
            }
            let pause = self.store.client.random_below(CONFLICT_PAUSE_MS_MAX);
            self.store.runtime().sleep(Duration::from_millis(pause.into())).await;
        }
    }
}

/// Decodes a saved answer.
fn decode<T: DeserializeOwned, E: DeserializeOwned>(
    saved: &Item,
) -> Result<Result<T, StepError<E>>, CodecError> {
    Ok(match unpack::<Result<Bytes, Bytes>>(saved)? {
        Ok(value) => Ok(codec::decode(&value)?),
        Err(error) => Err(StepError::Failed(codec::decode(&error)?)),
    })
}

/// Maximum pause before an effect is attempted again whose condition did not hold.
const CONFLICT_PAUSE_MS_MAX: u32 = 20;
