//! Polling for a condition, in real or simulated time.

use std::time::Duration;

use rpc_core::runtime::Runtime;

/// Waits until `check` returns a value. Panics with `what` if that takes longer than `time_max`.
pub(crate) async fn eventually<T, F: Future<Output = Option<T>>>(
    runtime: &Runtime,
    time_max: Duration,
    what: &str,
    check: impl Fn() -> F,
) -> T {
    let checking = async {
        loop {
            if let Some(found) = check().await {
                return found;
            }
            runtime.sleep(Duration::from_millis(20)).await;
        }
    };
    let found = runtime.timeout(time_max, checking).await;
    found.unwrap_or_else(|_| panic!("not within {time_max:?}: {what}"))
}
