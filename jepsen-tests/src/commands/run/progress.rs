//! Progress of a run: a bar on a terminal, otherwise one line per event. It is written to standard error, so
//! standard output contains only the verdict.

use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use jepsen_tests::workload::Recorder;
use parking_lot::Mutex;
use rpc_core::runtime::{Instant, Runtime};

/// Interval between two updates of the bar.
const FRAME: Duration = Duration::from_millis(100);
const TEMPLATE: &str = "{spinner} {bar:24} {msg}";

#[derive(Clone)]
pub(super) struct Progress {
    shared: Arc<Shared>,
}

struct Shared {
    runtime: Runtime,
    started: Instant,
    recorder: Recorder,
    time: Duration,
    /// `None` if standard error is not a terminal.
    bar: Option<ProgressBar>,
    last: Mutex<String>,
}

impl Progress {
    /// Shows the progress of a run of about `time`, until [`Progress::finish`].
    pub(super) fn start(runtime: &Runtime, recorder: Recorder, time: Duration) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let bar = ProgressBar::with_draw_target(Some(millis(time)), ProgressDrawTarget::stderr());
            // The template is a constant. If it were invalid, the bar would use the default style.
            bar.set_style(
                ProgressStyle::with_template(TEMPLATE).unwrap_or_else(|_| ProgressStyle::default_bar()),
            );
            bar
        });
        let shared = Shared {
            runtime: runtime.clone(),
            started: runtime.now(),
            recorder,
            time,
            bar,
            last: Mutex::new(String::new()),
        };
        let progress = Self { shared: Arc::new(shared) };
        if progress.shared.bar.is_some() {
            let frames = progress.clone();
            runtime.spawn("progress", async move {
                while frames.draw() {
                    frames.shared.runtime.sleep(FRAME).await;
                }
            });
        }
        progress
    }

    /// Shows an event.
    pub(super) fn event(&self, event: &str) {
        let shared = &*self.shared;
        event.clone_into(&mut shared.last.lock());
        if shared.bar.is_none() {
            let seconds = (shared.runtime.now() - shared.started).as_secs_f64();
            eprintln!("{seconds:>8.3} s  {event}  ({} operations)", shared.recorder.operations());
        }
    }

    /// Removes the bar.
    pub(super) fn finish(&self) {
        if let Some(bar) = &self.shared.bar {
            bar.finish_and_clear();
        }
    }

    /// Draws the bar. Returns false once it is finished.
    fn draw(&self) -> bool {
        let Shared { runtime, started, recorder, time, bar, last } = &*self.shared;
        let Some(bar) = bar.as_ref().filter(|bar| !bar.is_finished()) else { return false };
        let elapsed = runtime.now() - *started;
        let last = last.lock().clone();
        bar.set_position(millis(elapsed.min(*time)));
        bar.set_message(format!(
            "{:.0} s  {} operations  {last}",
            elapsed.as_secs_f64(),
            recorder.operations()
        ));
        bar.tick();
        true
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
