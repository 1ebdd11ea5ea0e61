//! Check that the node hears from a leader, for clients that would rather have an error than wait for one.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::HeaderMap;
use hyper::header::HeaderName;
use rpc_core::runtime::Runtime;
use tokio::sync::Notify;

/// Time without a leader after which requests and streams fail that need one. A failover takes less.
const ABSENCE_MAX: Duration = Duration::from_secs(1);
/// Interval at which the node is asked.
const INTERVAL: Duration = Duration::from_millis(100);
/// Header with which a client of gRPC asks for an error while there is no leader.
const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// Returns whether a call of gRPC requires a leader.
pub(crate) fn is_required(headers: &HeaderMap) -> bool {
    headers.get(HAS_LEADER).is_some_and(|value| value == "true")
}

/// Presence of a leader, which all streams share.
pub(crate) struct Leader {
    /// Each stream that needs a leader holds a reference.
    loss: Arc<Notify>,
}

impl Leader {
    pub(crate) fn new() -> Self {
        Self { loss: Arc::default() }
    }

    /// Completes when there has been no leader for [`ABSENCE_MAX`].
    pub(crate) fn lost(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        Arc::clone(&self.loss).notified_owned()
    }

    /// Looks at the node with `is_present` as long as a stream needs a leader, until `closing` completes.
    pub(crate) async fn watch<F: Future<Output = bool>>(
        &self,
        runtime: &Runtime,
        is_present: impl Fn() -> F,
        closing: impl Future<Output = ()>,
    ) {
        let mut closing = pin!(closing);
        let mut seen = runtime.now();
        while runtime.timeout(INTERVAL, closing.as_mut()).await.is_err() {
            let now = runtime.now();
            if Arc::strong_count(&self.loss) == 1 || is_present().await {
                seen = now;
            }
            if now - seen >= ABSENCE_MAX {
                self.loss.notify_waiters();
            }
        }
    }
}

/// Waits until `is_present` finds a leader, for a moment. Returns whether there is one.
pub(crate) async fn is_found<F: Future<Output = bool>>(
    runtime: &Runtime,
    is_present: impl Fn() -> F,
) -> bool {
    let found = async {
        while !is_present().await {
            runtime.sleep(INTERVAL).await;
        }
    };
    runtime.timeout(ABSENCE_MAX, found).await.is_ok()
}
