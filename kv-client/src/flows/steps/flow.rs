//! Interface for the function of a flow.

use std::future::{Future, IntoFuture, pending};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rpc_core::rpc::Never;
use rpc_core::runtime::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::erased::{AnyCall, UndoOf};
use super::pass::{Pass, Sort};
use super::undo::{Compensation, Keep, Undo};
use crate::IntoBytes;
use crate::api::{TTL_MS_MAX, TTL_MS_MIN, check_key};
use crate::flows::kind::Kind;
use crate::flows::once::Once;
use crate::flows::outcome::{AttemptError, FlowError, FlowOutcome, StepError};
use crate::flows::start;
use crate::flows::state::record::{FlowEnd, encode};

/// Running flow, as its function sees it.
///
/// The function may run several times, and each time from its top. So everything with an effect belongs into
/// a [step](Flow::step), and what can differ between two runs into a step or a [value](Flow::value): reads,
/// random numbers, the time. The code between the steps must be the same in each run, and wait for nothing
/// but steps.
///
/// If the worker must stop, the function is dropped at a step. So its errors are only those of its steps.
#[derive(Clone, Debug)]
pub struct Flow {
    pass: Arc<Pass>,
}

impl Flow {
    pub(crate) fn new(pass: Arc<Pass>) -> Self {
        Self { pass }
    }

    pub(crate) fn pass(&self) -> &Pass {
        &self.pass
    }

    /// Returns the id of the flow.
    pub fn id(&self) -> &str {
        &self.pass.journal.id
    }

    /// Prepares a step. Awaiting it calls `call` until the outcome is definite, saves the result and returns
    /// it. If the result was saved by an earlier run, it is returned without a call.
    ///
    /// The name must be unique within the flow. Steps may run side by side, for example in `tokio::join!`.
    /// Those that still run when the function returns get a definite outcome before the flow ends.
    pub fn step<F, C>(&self, name: impl Into<String>, call: F) -> Step<'_, F>
    where
        F: FnMut(Once) -> C,
    {
        let patience = self.pass.patience;
        Step { flow: self, name: name.into(), call, undo: Keep, patience, is_independent: false }
    }

    /// Computes a value that may differ in each run, such as the time, a random number or a new id. It is
    /// saved, and every later run gets the same one without computing it.
    ///
    /// ```
    /// # async fn order(flow: kv_client::flows::Flow) {
    /// let id = flow.value("id", async { std::process::id() }).await;
    /// # }
    /// ```
    pub async fn value<T, V>(&self, name: impl Into<String>, value: V) -> T
    where
        T: Serialize + DeserializeOwned,
        V: IntoFuture<Output = T>,
    {
        let mut value = Some(value.into_future());
        let compute = |_| {
            let value = value.take();
            async move {
                match value {
                    Some(value) => Ok::<T, StepError<Never>>(value.await),
                    // It cannot fail, so it is computed once.
                    None => pending().await,
                }
            }
        };
        let Ok(value) = self.pass.step(&name.into(), Sort::Value, compute, None).await;
        value
    }

    /// Waits for a time, which survives the worker. It is measured by the clock of the cluster, and lasts at
    /// least a second. It ends up to a second late; a sleep of 10 s or more up to two.
    ///
    /// A flow that only sleeps leaves its worker, unless the time is short. Its function runs again later.
    pub async fn sleep(&self, name: impl Into<String>, duration: Duration) {
        let name = name.into();
        let (min, max) = (Duration::from_millis(TTL_MS_MIN), Duration::from_millis(TTL_MS_MAX));
        if duration > max {
            return self
                .pass
                .stuck(&name, format!("a sleep lasts at most {} days", max.as_secs() / 86_400))
                .await;
        }
        let store = &self.pass.journal.store;
        let timer = store.keys.timer(self.id(), &name);
        let (time, is_new) = (duration.max(min), self.pass.journal.step(&name).is_none());
        let is_over = |_| async {
            if is_new {
                // The timer does not end earlier, and need not be read.
                store.runtime().sleep(time).await;
            }
            store.until(&timer, |item| item.is_none().then_some(())).await?;
            Ok::<(), StepError<Never>>(())
        };
        let Ok(()) = self.pass.step(&name, Sort::Timer(time), is_over, None).await;
    }

    /// Waits until a key exists in the store, and returns its value. A key that is removed again may be missed.
    ///
    /// A flow that only waits leaves its worker after a second. Its function runs again later.
    pub async fn wait_for<K>(&self, name: impl Into<String>, key: impl IntoBytes<K>) -> Bytes {
        let (name, key) = (name.into(), key.into_bytes());
        if let Err(error) = check_key(&key) {
            return self.pass.stuck(&name, error.to_string()).await;
        }
        let found = |_| async {
            Ok::<Bytes, StepError<Never>>(
                self.pass.until_exists(&name, &key).await?.value.unwrap_or_default(),
            )
        };
        let Ok(value) = self.pass.step(&name, Sort::Wait, found, None).await;
        value
    }

    /// Returns whether a change of the function applies to this flow: it does not if the flow had begun a
    /// later step before the function was changed. Each later run gets the same answer. `name` identifies the
    /// change.
    ///
    /// This allows to insert or replace steps while flows run:
    ///
    /// ```
    /// # use kv_client::flows::{Flow, StepError};
    /// # async fn order(flow: Flow) -> Result<(), String> {
    /// # async fn check() -> Result<(), StepError<String>> { Ok(()) }
    /// # async fn pay() -> Result<(), StepError<String>> { Ok(()) }
    /// if flow.has_change("check") {
    ///     flow.step("check", |_| check()).await?;
    /// }
    /// flow.step("pay", |_| pay()).await
    /// # }
    /// ```
    pub fn has_change(&self, name: &str) -> bool {
        self.pass.has_change(name)
    }

    /// Prepares a step that runs another flow, and waits for its outcome. The id of that flow is the text of
    /// the step's token. If it is stuck, this flow waits until an operator has continued it, by default
    /// without a limit.
    ///
    /// A flow that only waits for the other one leaves its worker, as in [`Flow::wait_for`].
    pub fn call<'a, I, T, E>(
        &'a self,
        name: impl Into<String>,
        kind: Kind<I, T, E>,
        input: &'a I,
    ) -> Step<'a, impl FnMut(Once) -> BoxFuture<Result<T, StepError<E>>> + Send + 'a>
    where
        I: Serialize + Sync,
        T: DeserializeOwned + Send + 'static,
        E: DeserializeOwned + Send + 'static,
    {
        let (name, kind) = (name.into(), kind.name());
        self.step(name.clone(), move |once| {
            let (pass, name) = (Arc::clone(&self.pass), name.clone());
            let encoded = encode(input);
            let running = async move {
                let id = once.to_string();
                let input = encoded.map_err(|reason| {
                    StepError::<E>::Stuck(format!("its input cannot be saved: {reason}"))
                })?;
                let ended = async {
                    let store = &pass.journal.store;
                    // The id belongs to this step, so a flow that has it was started by an earlier attempt. As with any
                    // step, that attempt counts, even if the function has computed another input since.
                    start::start(store, kind, &id, &input, None).await?;
                    let ended = pass.until_exists(&name, &store.keys.ended(&id)).await;
                    let ended = start::outcome(&id, &ended.map_err(FlowError::Store)?)?;
                    let is_abandoned = matches!(ended.end, FlowEnd::Abandoned(_));
                    Ok::<_, FlowError>((start::decode(&id, ended)?, is_abandoned))
                };
                match ended.await {
                    Ok((FlowOutcome::Done(value), _)) => Ok(value),
                    Ok((FlowOutcome::Undone(error), _)) => Err(StepError::Failed(error)),
                    Ok((FlowOutcome::Stuck(stuck), false)) => {
                        Err(StepError::Retry(format!("flow {id} is stuck: {stuck}")))
                    }
                    Ok((FlowOutcome::Stuck(stuck), true)) => {
                        Err(StepError::Stuck(format!("flow {id} was abandoned: {stuck}")))
                    }
                    // The store may have no memory for new keys, until an operator removes some.
                    Err(FlowError::Store(refusal)) => Err(refusal.into()),
                    Err(error) => Err(StepError::Stuck(error.to_string())),
                }
            };
            Box::pin(running) as BoxFuture<_>
        })
        .patience(Duration::MAX)
    }
}

/// Step that has not begun. Awaiting it performs it.
#[derive(Debug)]
#[must_use = "a step begins when it is awaited"]
pub struct Step<'a, F, U = Keep> {
    flow: &'a Flow,
    name: String,
    call: F,
    undo: U,
    patience: Duration,
    is_independent: bool,
}

impl<F, U> Step<'_, F, U> {
    /// Sets the time after which the flow is stuck if the step has no definite outcome, or cannot be undone.
    /// Its default is [`Settings::patience`](crate::flows::Settings::patience). An attempt that takes longer is
    /// dropped.
    pub fn patience(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    /// Declares that undoing this step does no harm, whatever the later ones have done. If the function
    /// returns an error, the step is undone at once, also while the outcome of another one is not known.
    ///
    /// Without it, a payment is refunded only when it is certain that the parcel does not leave.
    pub fn independent(self) -> Self {
        Self { is_independent: true, ..self }
    }
}

impl<'a, F, C, T, X> Step<'a, F>
where
    F: FnMut(Once) -> C,
    C: IntoFuture<Output = Result<T, X>>,
{
    /// Sets the compensation, which gets a token of its own and the result of the step. It runs if the
    /// function returns an error after this step took effect. Steps are undone in the reverse order.
    pub fn undo<U, D>(self, undo: U) -> Step<'a, F, Undo<U>>
    where
        U: Fn(Once, T) -> D,
    {
        let Self { flow, name, call, undo: Keep, patience, is_independent } = self;
        Step { flow, name, call, undo: Undo(undo), patience, is_independent }
    }
}

impl<'a, F, C, T, E, X, U> IntoFuture for Step<'a, F, U>
where
    F: FnMut(Once) -> C + Send + 'a,
    C: IntoFuture<Output = Result<T, X>, IntoFuture: Send> + Send + 'a,
    T: Serialize + DeserializeOwned + Send + Sync + 'a,
    E: Serialize + DeserializeOwned + Send + Sync + 'a,
    X: AttemptError<Failed = E> + Send + 'a,
    U: Compensation<T> + 'a,
{
    type Output = Result<T, E>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { flow, name, mut call, undo, patience, is_independent } = self;
        let sort = Sort::Call { patience, is_independent };
        let call = AnyCall::<'a, T, X>(Box::new(move |once| Box::pin(call(once).into_future())));
        let undo = UndoOf::<T, U>::new(undo);
        Box::pin(async move { flow.pass.step(&name, sort, call.into_fn(), undo.if_needed()).await })
    }
}
