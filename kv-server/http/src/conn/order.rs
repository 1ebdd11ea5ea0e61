//! The order in which a connection of HTTP/2 and its streams run.
//!
//! After a task, tokio runs the one that it has woken. That is fastest for a single request. But with many, the connection would run
//! after each answer, and make a system call for each.

use std::future::poll_fn;
use std::pin::pin;
use std::task::ready;

use super::link::Link;

/// Runs a connection. While it owes several answers, it lets the other tasks of its worker go first each time it is woken.
pub(crate) async fn after_streams<F: Future>(link: &Link, connection: F) -> F::Output {
    let mut connection = pin!(connection);
    let mut has_yielded = false;
    poll_fn(|cx| {
        if !has_yielded && link.unanswered.get() > 1 {
            has_yielded = true;
            ready!(pin!(tokio::task::yield_now()).poll(cx));
        }
        has_yielded = false;
        connection.as_mut().poll(cx)
    })
    .await
}
