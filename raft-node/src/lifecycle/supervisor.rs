//! Supervision of tasks: if a task of a node panics, the node must not continue as if it were running.
//!
//! A [`Supervisor`] is the runtime of one node. It runs all tasks on the underlying runtime, and reports the
//! name of a task that panics to [`Panics`], whose user stops the node.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::{Arc, OnceLock};

use futures_util::FutureExt;
use rpc_core::runtime::{Abort, Backend, BootTime, BoxFuture, Instant, Runtime, panic_message};

type Report = Box<dyn Fn(String) + Send + Sync>;

/// Receiver of the panics of one node's tasks. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Panics(Arc<OnceLock<Report>>);

impl Panics {
    /// Sets the function that receives the name and message of each panic. Only the first call has an effect.
    pub(crate) fn report_to(&self, report: impl Fn(String) + Send + Sync + 'static) {
        let _ = self.0.set(Box::new(report));
    }

    /// Runs `task`. A panic is reported and then passed to the underlying runtime.
    fn watch(&self, name: &'static str, task: BoxFuture<()>) -> impl Future<Output = ()> + use<> {
        let panics = self.clone();
        AssertUnwindSafe(task).catch_unwind().map(move |ended| {
            let Err(panic) = ended else { return };
            if let Some(report) = panics.0.get() {
                report(format!("the task `{name}` panicked: {}", panic_message(&*panic)));
            }
            resume_unwind(panic);
        })
    }
}

/// Runtime that reports the panics of its tasks.
pub(crate) struct Supervisor {
    below: Runtime,
    panics: Panics,
}

impl Supervisor {
    /// Returns a runtime on top of `below`, and the receiver of its panics.
    pub(crate) fn over(below: Runtime) -> (Runtime, Panics) {
        let panics = Panics::default();
        (Runtime::new(Arc::new(Self { below, panics: panics.clone() })), panics)
    }
}

impl Backend for Supervisor {
    fn now(&self) -> Instant {
        self.below.now()
    }

    fn boot_time(&self) -> BootTime {
        self.below.boot_time()
    }

    fn wall_ms(&self) -> u64 {
        self.below.wall_ms()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<()> {
        self.below.sleep_until(deadline)
    }

    fn spawn(&self, name: &'static str, task: BoxFuture<()>) -> Abort {
        self.below.spawn_detached(name, self.panics.watch(name, task))
    }

    fn spawn_thread(&self, name: &'static str, task: BoxFuture<()>) {
        self.below.spawn_thread(name, self.panics.watch(name, task));
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        self.below.fill_random(bytes);
    }

    fn trace(&self, event: &dyn Fn() -> String) {
        self.below.trace(event);
    }
}

#[cfg(test)]
mod tests {
    use rpc_core::driver::system;
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn a_panic_is_reported_with_the_name_of_its_task() {
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let (runtime, panics) = Supervisor::over(system::runtime(tokio.handle().clone()));
        let (sender, mut reports) = mpsc::unbounded_channel();
        panics.report_to(move |what| sender.send(what).unwrap());
        tokio.block_on(async {
            runtime.spawn("fine", async {}).await.unwrap();
            assert!(runtime.spawn("space", async { panic!("no {}", "space") }).await.is_err());
            assert_eq!(reports.recv().await.unwrap(), "the task `space` panicked: no space");
            runtime.spawn_thread("writer", async { panic!("gone") });
            assert_eq!(reports.recv().await.unwrap(), "the task `writer` panicked: gone");
            assert!(reports.is_empty());
        });
    }
}
