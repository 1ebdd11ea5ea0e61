//! Subscriptions of the HTTP server: tokens, the audit log and waits for the leader. The rest is a [`Subscriber`].

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use kv_client_protocol::api::{Change, KvError};
use raft_node::machine::VersionsRead;

use super::handle::LocalNode;
use crate::service::watches::subscriptions::{Changed, Subscriber};
use crate::types::watch::{Page, Update, Watch};
use crate::types::{Answer, Error, RequestContext};

/// Returns a subscription without watches.
pub(super) async fn subscribe(
    node: LocalNode,
    mut context: RequestContext,
    token: Option<Arc<str>>,
) -> Result<Subscription, Error> {
    let started = node.wait_for_start(&mut context.timeout).await?;
    // Even a stream without watches reports a revision.
    if node.check_data().is_err() {
        node.ask(context.clone(), |call| async move {
            let running = call.service().running().ok_or(KvError::Draining)?;
            call.repeat(|| running.require_data(call.service().runtime(), call.deadline).map_err(Error::from))
                .await
        })
        .await?;
    }

    let subscriber = started.service().watches(&started.running).subscriber(&context);
    Ok(Subscription { node, context, token, subscriber })
}

/// Watches of one stream. Dropping it ends them.
///
/// Each watch reports all changes from its start on, once and in order. It waits while the node has no leader, lags,
/// or has not reached the start.
pub struct Subscription {
    node: LocalNode,
    context: RequestContext,
    token: Option<Arc<str>>,
    subscriber: Subscriber,
}

impl Subscription {
    /// Adds a watch in the state that the node has applied.
    fn add_now(&mut self, id: i64, watch: &Watch) -> Result<u64, Error> {
        if let (Some(token), Some(service)) = (&self.token, self.node.service()) {
            // A stream outlives its token, but creates no watch without it.
            service.logins().check_token(token)?;
        }
        self.subscriber.add(id, watch)
    }

    /// Waits until the node has applied all writes that were answered before this call. Without a leader, it gives up
    /// within a moment and returns false.
    ///
    /// A client that has the answer to its write expects that a watch from now on begins after that write, and that
    /// progress includes it. So call this after such a request has arrived, and before it is passed on.
    pub fn catch_up(&self) -> BoxFuture<'static, bool> {
        let caught_up = self.node.ask(RequestContext::internal(), |call| async move {
            call.service().logins().catch_up_if_led().await
        });
        Box::pin(async { caught_up.await.is_ok() })
    }

    /// Returns the revision that the node has applied.
    pub fn revision(&self) -> u64 {
        self.subscriber.revision()
    }

    /// Adds a watch under an id that is not in use. Returns the present revision.
    ///
    /// Fails with `Compacted` if changes from the start on are not known, and with [`Error::Auth`] if the client may
    /// not read the keys. After an error that is not final, the node cannot tell now.
    pub fn add(&mut self, id: i64, watch: Watch) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move {
            let mut added = self.add_now(id, &watch);
            if matches!(added, Err(Error::Auth { .. })) {
                // The node may not know yet that the client has the right.
                self.node
                    .ask(RequestContext::internal(), |call| async move {
                        Ok(call.service().logins().catch_up().await?)
                    })
                    .await?;
                added = self.add_now(id, &watch);
            }
            if let Err(error @ Error::Auth { .. }) = &added {
                self.node.audit_refused(self.context.clone(), "watch".to_owned(), error.to_string()).await;
            }
            added
        })
    }

    /// Removes a watch, if there is one with this id.
    pub fn remove(&mut self, id: i64) {
        self.subscriber.remove(id);
    }

    /// Returns the revision up to which a watch has reported everything, or `None` unless it waits for the next change.
    pub fn progress_of(&self, id: i64) -> Option<u64> {
        self.subscriber.progress_of(id)
    }

    /// Asks for an [`Update::Progress`] at the present revision. Returns false if there will be none, because there is
    /// no watch, or one that starts in the future.
    pub fn request_progress(&mut self) -> bool {
        self.subscriber.request_progress()
    }

    /// Waits for the next update. Dropping the future loses nothing.
    pub async fn update(&mut self) -> Update {
        poll_fn(|cx| self.poll_update(cx)).await
    }

    /// Returns the next update.
    pub fn poll_update(&mut self, cx: &mut Context<'_>) -> Poll<Update> {
        self.subscriber.poll_update(cx)
    }

    /// Returns up to `count_max` other watches whose next update is the same as the last one, and counts that as taken.
    /// Many watches of the same keys thus need only one turn.
    pub fn take_alike(&mut self, count_max: usize) -> Vec<i64> {
        self.subscriber.take_alike(count_max)
    }

    /// Reads a page of the last update. Each call returns the same changes. Fails with `Compacted` if the node no
    /// longer has them. The read takes a turn of the node, so it must be polled to its end, or dropped.
    pub fn read(&self, page: &Page) -> Answer<Vec<Change>> {
        let mut source = self.subscriber.source();
        let page = *page;
        let compacted = self.node.compacted();
        let read = move |rows: &dyn VersionsRead, found: Vec<Changed>| {
            let mut previous_left = usize::MAX;
            found
                .into_iter()
                .map(|changed| changed.after_compaction(compacted).read(rows, &mut previous_left))
                .collect()
        };
        Box::pin(async move { source.load(&page, read).await })
    }
}
