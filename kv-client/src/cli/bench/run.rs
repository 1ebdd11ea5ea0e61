//! State shared by all parts of a run: its clock, its keys, and whether it was stopped early.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_client::{Client, Outcome};
use rpc_core::runtime::{Instant, Runtime};
use rustix::process::Signal;
use tokio::sync::SetOnce;

pub(super) struct Run {
    pub(super) runtime: Runtime,
    /// Number of different keys.
    pub(super) keys: u64,
    /// Common prefix of its keys.
    pub(super) prefix: String,
    has_written: AtomicBool,
    /// First signal that the run has received.
    stopped: SetOnce<Signal>,
    /// Set by a second signal.
    hurried: SetOnce<()>,
}

impl Run {
    /// Kept keys have fixed names, which scripts rely on. Any other run removes its keys, so it draws a prefix
    /// that neither a user nor another run has.
    pub(super) fn new(runtime: Runtime, keys: u64, keeps_keys: bool) -> Self {
        let prefix = if keeps_keys {
            "bench/".to_owned()
        } else {
            format!("bench/{:08x}/", runtime.random_u64() as u32)
        };
        Self {
            runtime,
            keys,
            prefix,
            has_written: AtomicBool::new(false),
            stopped: SetOnce::new(),
            hurried: SetOnce::new(),
        }
    }

    /// Returns the key with this index.
    pub(super) fn key(&self, index: u64) -> Bytes {
        format!("{}{index:08}", self.prefix).into()
    }

    /// Puts a value under the key with this index.
    pub(super) async fn put(&self, client: &Client, index: u64, value: Bytes) -> Outcome {
        let outcome = client.put(self.key(index), value).await;
        if !matches!(outcome, Outcome::NotCommitted(_)) {
            self.has_written.store(true, Ordering::Relaxed);
        }
        outcome
    }

    /// Returns whether the store may have keys of this run.
    pub(super) fn has_written(&self) -> bool {
        self.has_written.load(Ordering::Relaxed)
    }

    /// Stops the run early, or hurries it if it is already stopped.
    pub(super) fn stop(&self, signal: Signal) {
        if self.stopped.set(signal).is_err() {
            // There may be a third signal.
            let _ = self.hurried.set(());
        }
    }

    /// Returns the signal that has stopped the run.
    pub(super) fn signal(&self) -> Option<Signal> {
        self.stopped.get().copied()
    }

    /// Returns the output of `work`, unless that is slow after a second signal. Work that is quick still completes,
    /// because programs such as `timeout` send each signal twice.
    pub(super) async fn unless_hurried<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let patience = async {
            self.hurried.wait().await;
            self.runtime.sleep(HURRIED_TIME_MAX).await;
        };
        tokio::select! {
            biased;
            output = work => Some(output),
            () = patience => None,
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.initialized()
    }

    /// Waits until `end`. Returns false if the run is stopped earlier.
    pub(super) async fn pause_until(&self, end: Instant) -> bool {
        self.runtime.timeout_at(end, self.stopped.wait()).await.is_err()
    }
}

/// Time for which a request may keep a run waiting after a second signal.
const HURRIED_TIME_MAX: Duration = Duration::from_secs(1);
