//! Write that is settled even if its HTTP client disconnects: without an outcome, it would hold a place in the
//! session.

use std::pin::Pin;
use std::task::{Context, Poll};

use rpc_core::runtime::{BoxFuture, Runtime};

/// Write of a request. If it is dropped before its end, it continues as a task of its own.
pub(crate) struct Settling<'a, O: Send + 'static, H: Send + 'static> {
    runtime: &'a Runtime,
    /// The write, and what it holds, such as its place among the open ones. `None` after its end.
    open: Option<(BoxFuture<O>, H)>,
}

impl<'a, O: Send + 'static, H: Send + 'static> Settling<'a, O, H> {
    pub(crate) fn new(runtime: &'a Runtime, write: BoxFuture<O>, held: H) -> Self {
        Self { runtime, open: Some((write, held)) }
    }
}

impl<O: Send + 'static, H: Send + Unpin + 'static> Future for Settling<'_, O, H> {
    type Output = O;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<O> {
        // Taken out, so that a write does not continue after a panic.
        let Some((mut write, held)) = self.open.take() else { return Poll::Pending };
        let polled = write.as_mut().poll(cx);
        if polled.is_pending() {
            self.open = Some((write, held));
        }
        polled
    }
}

impl<O: Send + 'static, H: Send + 'static> Drop for Settling<'_, O, H> {
    fn drop(&mut self) {
        if let Some((write, held)) = self.open.take() {
            self.runtime.spawn("http write", async move {
                write.await;
                drop(held);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use rpc_core::sim::World;
    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn a_write_whose_client_has_gone_keeps_its_place_until_it_ends() {
        let world = World::new(1);
        let runtime = world.observer();
        world.run(async move {
            let slots = Arc::new(Semaphore::new(1));
            let slot = Arc::clone(&slots).try_acquire_owned().ok();
            let write = Settling::new(&runtime, runtime.sleep(Duration::from_secs(3)), slot);
            assert!(runtime.timeout(Duration::from_secs(1), write).await.is_err());
            drop(slots.acquire().await);
            assert_eq!(runtime.now().as_micros(), 3_000_000);
        });
    }
}
