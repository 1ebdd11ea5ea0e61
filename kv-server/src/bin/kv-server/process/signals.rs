//! Signals that ask the process to stop.
//!
//! SIGHUP means that a terminal was closed or that logs were rotated. It never stops a node, which reads its key
//! file and certificates again. It stops `dev`,
//! whose cluster belongs to its terminal, unless `nohup` started it. Some programs rotate their logs at
//! SIGUSR1 or SIGUSR2, so these have no effect either.

use std::fmt;
use std::future::pending;
use std::io;
use std::time::Duration;

use kv_client::terminal;
use rpc_core::runtime::Runtime;
use tokio::signal::unix::{self, SignalKind};

/// Listener for SIGINT, SIGTERM and, in `dev`, SIGHUP. It reports signals that arrive after its creation.
pub(crate) struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    /// `None` if SIGHUP is ignored.
    hangup: Option<unix::Signal>,
}

/// Signal that asks the process to stop.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Signal {
    Hangup,
    Interrupt,
    Terminate,
}

impl Signals {
    /// Starts listening. The process ignores SIGHUP, SIGUSR1 and SIGUSR2 from now on. Requires a tokio
    /// runtime.
    pub(crate) fn new() -> io::Result<Self> {
        for ignored in [SignalKind::hangup(), SignalKind::user_defined1(), SignalKind::user_defined2()] {
            // The handler stays installed when the stream is dropped, and keeps the signal from ending the
            // process.
            let _ = unix::signal(ignored)?;
        }
        Ok(Self {
            interrupt: unix::signal(SignalKind::interrupt())?,
            terminate: unix::signal(SignalKind::terminate())?,
            hangup: None,
        })
    }

    /// Starts listening, also for the end of the terminal. Requires a tokio runtime.
    pub(crate) fn of_terminal() -> io::Result<Self> {
        // Before the first handler, which changes the answer.
        let is_detached = terminal::is_hangup_ignored();
        let mut signals = Self::new()?;
        if !is_detached {
            signals.hangup = Some(unix::signal(SignalKind::hangup())?);
        }
        Ok(signals)
    }

    /// Returns the next signal. Returns SIGHUP only once, because both the shell and the terminal may send
    /// it.
    pub(crate) async fn next(&mut self) -> Signal {
        let Self { interrupt, terminate, hangup } = self;
        let hung_up = async {
            match hangup.as_mut() {
                Some(signal) => signal.recv().await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            _ = terminate.recv() => return Signal::Terminate,
            _ = interrupt.recv() => return Signal::Interrupt,
            _ = hung_up => {}
        }
        *hangup = None;
        Signal::Hangup
    }

    /// Returns the next signal that is a second request to stop, when the first one was just received.
    ///
    /// One request may cause several signals: `timeout` sends two, and `make` passes on what the terminal has
    /// already sent to all.
    pub(crate) async fn second(&mut self, runtime: &Runtime) -> Signal {
        let end = runtime.now() + ONE_REQUEST;
        while runtime.timeout_at(end, self.next()).await.is_ok() {}
        self.next().await
    }
}

/// Time in which several signals count as one request.
const ONE_REQUEST: Duration = Duration::from_millis(200);

impl Signal {
    /// Returns the exit code that a shell reports for a process that this signal ended.
    pub(crate) fn exit_code(self) -> u8 {
        match self {
            Self::Hangup => 129,
            Self::Interrupt => 130,
            Self::Terminate => 143,
        }
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Hangup => "SIGHUP",
            Self::Interrupt => "SIGINT",
            Self::Terminate => "SIGTERM",
        })
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::process::Command;

    use rpc_core::driver::system;

    use super::*;

    fn raise(signal: &str) {
        let id = std::process::id().to_string();
        assert!(Command::new("kill").args(["-s", signal, &id]).status().unwrap().success());
    }

    #[tokio::test]
    async fn several_signals_for_one_request_are_not_a_second_request() {
        let runtime = system::runtime(tokio::runtime::Handle::current());
        let mut signals = Signals::new().unwrap();
        raise("INT");
        assert!(matches!(signals.next().await, Signal::Interrupt));
        raise("TERM");
        let mut second = pin!(signals.second(&runtime));
        assert!(runtime.timeout(2 * ONE_REQUEST, &mut second).await.is_err());
        raise("TERM");
        assert!(matches!(second.await, Signal::Terminate));
    }
}
