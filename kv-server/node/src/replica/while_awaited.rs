//! A task that belongs to the future that waits for it.

use std::pin::Pin;
use std::task::{Context, Poll};

use rpc_core::runtime::{Aborted, Task};

/// Task that ends when its result is no longer awaited.
pub(crate) struct WhileAwaited<T>(Option<Task<T>>);

impl<T> WhileAwaited<T> {
    pub(crate) fn new(task: Task<T>) -> Self {
        Self(Some(task))
    }
}

impl<T> Future for WhileAwaited<T> {
    type Output = Result<T, Aborted>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let task = self.0.as_mut().expect("a future is not polled after its end");
        let ended = std::task::ready!(Pin::new(task).poll(cx));
        self.0 = None;
        Poll::Ready(ended)
    }
}

impl<T> Drop for WhileAwaited<T> {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}
