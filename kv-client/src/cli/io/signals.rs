//! Signals, for the commands that must finish something before they end.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use kv_client::terminal;
use rustix::process::Signal as Number;
use tokio::net::unix::pipe;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::output::note;
use crate::cli::Exit;

/// Signals that mean something to a command, such as an order to reload, and nothing to kv-client.
pub(crate) const FOR_THE_COMMAND: [Number; 4] = [Number::USR1, Number::USR2, Number::ALARM, Number::WINCH];

/// Signals to this process, or to its [front](super::job).
pub(crate) struct Signals {
    /// Signals that end a process unless it catches them.
    ends: Vec<(Number, Signal)>,
    /// Ctrl-Z, if it is caught.
    stop: Option<Signal>,
    source: Source,
}

enum Source {
    ThisProcess,
    /// The signals to this process are ignored while the front runs, because it gets them too.
    Front(pipe::Receiver),
}

/// Signal with its origin. SIGKILL stands for the end of the front.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Received {
    pub(crate) signal: Number,
    pub(crate) is_from_terminal: bool,
}

impl Signals {
    /// Catches the signals that end a process, from now on.
    pub(crate) fn catch_ends() -> Result<Self, Exit> {
        let ends = ending().map(|number| Ok((number, catch(number)?))).collect::<Result<_, Exit>>()?;
        Ok(Self { ends, stop: None, source: Source::ThisProcess })
    }

    /// As [`Signals::catch_ends`], and Ctrl-Z has no effect: a stopped process cannot renew its lease.
    pub(crate) fn catch() -> Result<Self, Exit> {
        Ok(Self { stop: Some(catch(Number::TSTP)?), ..Self::catch_ends()? })
    }

    /// Takes the signals from a pipe of the front from now on.
    pub(super) fn follow_front(&mut self, front: pipe::Receiver) {
        // A handler stays after its stream is dropped. Without one, a signal to all processes would end this one.
        for number in FOR_THE_COMMAND {
            drop(signal(SignalKind::from_raw(number.as_raw())));
        }
        self.source = Source::Front(front);
    }

    /// Waits for the next signal of any kind.
    pub(crate) async fn receive(&mut self) -> Received {
        let direct = |signal| Received { signal, is_from_terminal: false };
        match &self.source {
            Source::ThisProcess => direct(self.next_own().await),
            Source::Front(front) => read_byte(front).await.and_then(Received::of_byte).unwrap_or_else(|| {
                self.source = Source::ThisProcess;
                direct(Number::KILL)
            }),
        }
    }

    /// Waits for the next signal that ends a process.
    pub(crate) async fn next(&mut self) -> Number {
        loop {
            let received = self.receive().await;
            if received.is_ending() {
                return received.signal;
            }
        }
    }

    /// Returns the output of `work`, unless a signal comes first.
    pub(crate) async fn until<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Exit> {
        tokio::select! {
            biased;
            signal = self.next() => Err(interrupted(signal)),
            output = work => Ok(output),
        }
    }

    async fn next_own(&mut self) -> Number {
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
}

impl Received {
    /// Bit in the pipe's byte for a signal from the terminal.
    const FROM_TERMINAL: u8 = 0x80;

    pub(crate) fn is_ending(self) -> bool {
        !FOR_THE_COMMAND.contains(&self.signal)
    }

    pub(super) fn to_byte(self) -> u8 {
        let origin = if self.is_from_terminal { Self::FROM_TERMINAL } else { 0 };
        self.signal.as_raw() as u8 | origin
    }

    fn of_byte(byte: u8) -> Option<Self> {
        let signal = Number::from_named_raw((byte & !Self::FROM_TERMINAL).into())?;
        Some(Self { signal, is_from_terminal: byte & Self::FROM_TERMINAL != 0 })
    }
}

/// Returns the signals that ask a process to end.
pub(super) fn ending() -> impl Iterator<Item = Number> {
    // With `nohup`, the process outlives its terminal.
    let is_caught = |number: &Number| *number != Number::HUP || !terminal::is_hangup_ignored();
    [Number::INT, Number::TERM, Number::HUP, Number::QUIT].into_iter().filter(is_caught)
}

/// Returns `None` at the end of the pipe.
async fn read_byte(pipe: &pipe::Receiver) -> Option<u8> {
    let mut byte = [0];
    loop {
        pipe.readable().await.ok()?;
        match pipe.try_read(&mut byte) {
            Ok(1) => return Some(byte[0]),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Ok(_) | Err(_) => return None,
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
