//! Future with a time limit.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use pin_project_lite::pin_project;

use crate::{Elapsed, Instant};

/// End of a [`Timeout`].
pub(crate) enum Limit {
    After(Duration),
    At(Instant),
}

pin_project! {
    /// Future that ends with a timer, which is first polled when the future has to wait. An async function would hold
    /// the future twice, and requests are moved with all that they hold.
    pub(crate) struct Timeout<F, T> {
        #[pin]
        pub(crate) future: Option<F>,
        #[pin]
        pub(crate) timer: T,
    }
}

impl<F: Future, T: Future<Output = ()>> Future for Timeout<F, T> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        let ended = match this.future.as_mut().as_pin_mut().map(|future| future.poll(cx)) {
            Some(Poll::Ready(output)) => Ok(output),
            Some(Poll::Pending) if this.timer.poll(cx).is_ready() => Err(Elapsed),
            _ => return Poll::Pending,
        };
        // The caller may keep this future, but what it waited for must end now.
        this.future.set(None);
        Poll::Ready(ended)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::sync::oneshot;

    use super::*;
    use crate::sim::World;

    #[test]
    fn the_time_begins_with_the_first_poll_and_its_end_drops_the_future() {
        let world = World::new(1);
        let runtime = world.observer();
        world.run(async move {
            let (sender, answer) = oneshot::channel::<()>();
            let mut limited = pin!(runtime.timeout(Duration::from_secs(2), answer));
            runtime.sleep(Duration::from_secs(5)).await;
            assert_eq!(limited.as_mut().await, Err(Elapsed));
            assert_eq!(runtime.now().as_micros(), 7_000_000);
            assert!(sender.is_closed());
        });
    }
}
