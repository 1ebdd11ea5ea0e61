//! Steps and compensations without the types of their closures. The code that performs a step is large, and would
//! otherwise be compiled again for each step of each program.

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;

use super::undo::Compensation;
use crate::flows::once::Once;
use crate::flows::outcome::StepError;

/// One attempt of a step or of its compensation.
pub(super) type Attempt<'a, T, X> = Pin<Box<dyn Future<Output = Result<T, X>> + Send + 'a>>;

/// Call of a step.
pub(super) struct AnyCall<'a, T, X>(pub(super) Box<dyn FnMut(Once) -> Attempt<'a, T, X> + Send + 'a>);

impl<'a, T, X> AnyCall<'a, T, X> {
    /// Returns a function whose type depends only on the types of the result.
    pub(super) fn into_fn(mut self) -> impl FnMut(Once) -> AnyAttempt<'a, T, X> + Send {
        move |once| AnyAttempt((self.0)(once))
    }
}

/// An [`Attempt`] as a type of its own. It hides the lifetime of the trait object from proofs of `Send`.
pub(crate) struct AnyAttempt<'a, T, X>(Attempt<'a, T, X>);

impl<T, X> Future for AnyAttempt<'_, T, X> {
    type Output = Result<T, X>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx)
    }
}

/// Compensation of any step.
pub(crate) trait AnyUndo: Sync {
    /// As [`Compensation::call`].
    fn attempt(&self, once: Once, result: Bytes) -> AnyAttempt<'_, (), StepError<String>>;
}

/// Compensation of a step whose result is a `T`.
pub(super) struct UndoOf<T, U>(U, PhantomData<fn(T)>);

impl<T, U: Compensation<T>> UndoOf<T, U> {
    pub(super) fn new(undo: U) -> Self {
        Self(undo, PhantomData)
    }

    pub(super) fn if_needed(&self) -> Option<&dyn AnyUndo> {
        self.0.is_needed().then_some(self)
    }
}

impl<T, U: Compensation<T>> AnyUndo for UndoOf<T, U> {
    fn attempt(&self, once: Once, result: Bytes) -> AnyAttempt<'_, (), StepError<String>> {
        AnyAttempt(Box::pin(self.0.call(once, result)))
    }
}
