//! Subscriptions of the port: tokens, the audit log and waits for the leader. The rest is a [`Subscriber`].

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use kv_client_protocol::api::{Change, KvError};
use kv_port::watch::{Page, Subscription, Update, Watch};
use kv_port::{Answer, Error, Node, RequestContext};
use raft_node::machine::VersionsRead;

use super::handle::PortNode;
use crate::service::watches::subscriptions::{Changed, Subscriber};

/// Returns a subscription without watches.
pub(super) async fn subscribe(
    node: PortNode,
    mut context: RequestContext,
    token: Option<Arc<str>>,
) -> Result<Box<dyn Subscription>, Error> {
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

    let subscriber = started.server.service().watches(&started.running).subscriber(&context);
    Ok(Box::new(PortSubscription { node, context, token, subscriber }))
}

struct PortSubscription {
    node: PortNode,
    context: RequestContext,
    token: Option<Arc<str>>,
    subscriber: Subscriber,
}

impl PortSubscription {
    /// Adds a watch in the state that the node has applied.
    fn add_now(&mut self, id: i64, watch: &Watch) -> Result<u64, Error> {
        if let (Some(token), Some(service)) = (&self.token, self.node.service()) {
            // A stream outlives its token, but creates no watch without it.
            service.logins().check_token(token)?;
        }
        self.subscriber.add(id, watch)
    }
}

impl Subscription for PortSubscription {
    fn catch_up(&self) -> BoxFuture<'static, bool> {
        let caught_up = self.node.ask(RequestContext::port(), |call| async move {
            call.service().logins().catch_up_if_led().await
        });
        Box::pin(async { caught_up.await.is_ok() })
    }

    fn revision(&self) -> u64 {
        self.subscriber.revision()
    }

    fn add(&mut self, id: i64, watch: Watch) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move {
            let mut added = self.add_now(id, &watch);
            if matches!(added, Err(Error::Auth { .. })) {
                // The node may not know yet that the client has the right.
                self.node
                    .ask(RequestContext::port(), |call| async move {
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

    fn remove(&mut self, id: i64) {
        self.subscriber.remove(id);
    }

    fn progress_of(&self, id: i64) -> Option<u64> {
        self.subscriber.progress_of(id)
    }

    fn request_progress(&mut self) -> bool {
        self.subscriber.request_progress()
    }

    fn poll_update(&mut self, cx: &mut Context<'_>) -> Poll<Update> {
        self.subscriber.poll_update(cx)
    }

    fn take_alike(&mut self, count_max: usize) -> Vec<i64> {
        self.subscriber.take_alike(count_max)
    }

    fn read(&self, page: &Page) -> Answer<Vec<Change>> {
        let (mut source, page) = (self.subscriber.source(), *page);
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
