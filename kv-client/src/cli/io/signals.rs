//! Signals, for the commands that must finish something before they end.

use std::future::poll_fn;
use std::task::Poll;

use kv_client::terminal;
use rustix::process::Signal as Number;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::output::note;
use crate::cli::Exit;

/// Signals to this process.
pub(crate) struct Signals {
    /// Signals that end a process unless it catches them.
    ends: Vec<(Number, Signal)>,
    /// Ctrl-Z, if it is caught.
    stop: Option<Signal>,
}

impl Signals {
    /// Catches the signals that end a process, from now on.
    pub(crate) fn catch_ends() -> Result<Self, Exit> {
        // With `nohup`, the process outlives its terminal.
        let is_caught = |number: &Number| *number != Number::HUP || !terminal::is_hangup_ignored();
        let ends = [Number::INT, Number::TERM, Number::HUP, Number::QUIT].into_iter().filter(is_caught);
        let ends = ends.map(|number| Ok((number, catch(number)?))).collect::<Result<_, Exit>>()?;
        Ok(Self { ends, stop: None })
    }

    /// As [`Signals::catch_ends`], and Ctrl-Z has no effect: a stopped process cannot renew its lease.
    pub(crate) fn catch() -> Result<Self, Exit> {
        let ends = Self::catch_ends()?.ends;
        Ok(Self { ends, stop: Some(catch(Number::TSTP)?) })
    }

    /// Waits for the next signal that ends a process.
    pub(crate) async fn next(&mut self) -> Number {
        poll_fn(|cx| {
            while self.stop.as_mut().is_some_and(|stop| stop.poll_recv(cx) == Poll::Ready(Some(()))) {
                note("not stopped, because a stopped process cannot renew its lease");
            }
            for (number, signal) in &mut self.ends {
                if signal.poll_recv(cx).is_ready() {
                    return Poll::Ready(*number);
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Returns the output of `work`, unless a signal comes first.
    pub(crate) async fn until<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Exit> {
        tokio::select! {
            biased;
            signal = self.next() => Err(interrupted(signal)),
            output = work => Ok(output),
        }
    }
}

fn catch(number: Number) -> Result<Signal, Exit> {
    signal(SignalKind::from_raw(number.as_raw()))
        .map_err(|error| Exit::Failure.because(format_args!("cannot catch signals: {error}")))
}

/// Reports that a signal has ended the command, and returns the exit.
pub(crate) fn interrupted(signal: Number) -> Exit {
    let exit = match signal {
        Number::INT => Exit::Interrupted,
        Number::TERM => Exit::Terminated,
        other => Exit::Command(128 + other.as_raw()),
    };
    exit.because("interrupted")
}
