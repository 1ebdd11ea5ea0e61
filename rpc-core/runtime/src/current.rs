//! The runtime of the future that this thread is polling.

use std::cell::RefCell;
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll};

use pin_project_lite::pin_project;

use crate::Runtime;

thread_local! {
    static CURRENT: RefCell<Option<Runtime>> = const { RefCell::new(None) };
}

pub(crate) fn get() -> Option<Runtime> {
    CURRENT.with_borrow(Clone::clone)
}

pin_project! {
    /// Future whose runtime is the current one while it is polled or dropped.
    #[derive(Debug)]
    pub(crate) struct Within<F> {
        runtime: Option<Runtime>,
        #[pin]
        future: Option<F>,
    }

    impl<F> PinnedDrop for Within<F> {
        fn drop(this: Pin<&mut Self>) {
            this.end();
        }
    }
}

impl<F> Within<F> {
    pub(crate) fn new(runtime: &Runtime, future: F) -> Self {
        Self { runtime: Some(runtime.clone()), future: Some(future) }
    }

    /// Drops the future. Its destructors may ask for the runtime too, as openraft's do.
    pub(crate) fn end(self: Pin<&mut Self>) {
        let mut this = self.project();
        if this.future.is_some() {
            let _lent = Lent::new(this.runtime);
            this.future.set(None);
        }
    }
}

impl<F: Future> Future for Within<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let _lent = Lent::new(this.runtime);
        this.future.as_pin_mut().map_or(Poll::Pending, |future| future.poll(cx))
    }
}

/// Runtime that has changed places with the current one until this is dropped, also in a panic. With a clone instead, each poll on
/// any thread would write to the same reference count.
struct Lent<'a>(&'a mut Option<Runtime>);

impl<'a> Lent<'a> {
    #[inline]
    fn new(runtime: &'a mut Option<Runtime>) -> Self {
        swap(runtime);
        Self(runtime)
    }
}

impl Drop for Lent<'_> {
    #[inline]
    fn drop(&mut self) {
        swap(self.0);
    }
}

fn swap(runtime: &mut Option<Runtime>) {
    // A thread that is ending has no current runtime.
    let _ = CURRENT.try_with(|current| mem::swap(&mut *current.borrow_mut(), runtime));
}
