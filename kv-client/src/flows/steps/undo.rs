//! Compensations of steps.

use std::fmt;
use std::future::IntoFuture;

use bytes::Bytes;
use rpc_core::rpc::codec;
use serde::de::DeserializeOwned;

use crate::flows::once::Once;
use crate::flows::outcome::{AttemptError, StepError};

/// Way to undo a step whose result is a `T`.
pub trait Compensation<T>: Send + Sync {
    /// Returns whether there is anything to do.
    fn is_needed(&self) -> bool;

    /// Undoes the step with this token and encoded result.
    fn call(&self, once: Once, result: Bytes) -> impl Future<Output = Result<(), StepError<String>>> + Send;
}

/// Compensation of a step that remains in effect.
#[derive(Clone, Copy, Debug)]
pub struct Keep;

impl<T> Compensation<T> for Keep {
    fn is_needed(&self) -> bool {
        false
    }

    async fn call(&self, _: Once, _: Bytes) -> Result<(), StepError<String>> {
        Ok(())
    }
}

/// Compensation by a function.
#[derive(Clone, Copy, Debug)]
pub struct Undo<U>(pub(crate) U);

impl<T, U, C, R, X> Compensation<T> for Undo<U>
where
    T: DeserializeOwned + Send,
    U: Fn(Once, T) -> C + Send + Sync,
    C: IntoFuture<Output = Result<R, X>, IntoFuture: Send> + Send,
    R: Send,
    X: AttemptError<Failed: fmt::Display> + Send,
{
    fn is_needed(&self) -> bool {
        true
    }

    async fn call(&self, once: Once, result: Bytes) -> Result<(), StepError<String>> {
        let result = codec::decode(&result).map_err(|error| {
            StepError::<String>::Stuck(format!("its saved result does not fit its type: {error}"))
        })?;
        let undone = (self.0)(once, result).into_future().await;
        undone.map(drop).map_err(|error| error.into_step_error().map(|error| error.to_string()))
    }
}
