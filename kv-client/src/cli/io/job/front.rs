//! The process that the user has started. It runs the same command line again as the keeper, and stands in for that.

use std::io::{self, IsTerminal as _, PipeReader, PipeWriter, Read as _, Write as _};
use std::os::fd::{AsFd, AsRawFd as _};
use std::os::unix::process::CommandExt as _;
use std::process::{self, Command};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::{env, thread};

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, wait};
use signal_hook::flag;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use signal_hook::iterator::{Handle, SignalsInfo};
use signal_hook::low_level::emulate_default_handler;

use super::processes::{Processes, exit_of};
use crate::cli::Exit;
use crate::cli::io::platform;
use crate::cli::io::signals::{self, Received};

/// Name of the keeper. It is not that of the front, so that `pkill -9 kv-client` leaves one of them to end the job.
pub(crate) const KEEPER_NAME: &str = "kv-keeper";
/// Variable with the keeper's ends of the pipes for signals and for an early exit code, as in `3,6`.
pub(super) const PIPES_VARIABLE: &str = "KV_KEEPER_PIPES";

/// Starts the keeper, passes signals on to it, and returns its exit code.
pub(crate) fn run() -> Exit {
    stand_in()
        .unwrap_or_else(|error| Exit::Failure.because(format_args!("cannot start {KEEPER_NAME}: {error}")))
}

fn stand_in() -> io::Result<Exit> {
    let caught = signals::ending().chain(signals::FOR_THE_COMMAND).chain([Signal::CHILD]);
    let mut caught = SignalsInfo::<WithRawSiginfo>::new(caught.map(Signal::as_raw))?;
    // The handler sets this, so it is known before the signal has ended the job.
    let has_ctrl_c = Arc::new(AtomicBool::new(false));
    if io::stdin().is_terminal() || io::stderr().is_terminal() {
        flag::register(Signal::INT.as_raw(), Arc::clone(&has_ctrl_c))?;
    }
    platform::adopt_orphans()?;
    let processes = Processes::from_now_on();
    let (keeper, mut to_keeper, from_keeper) = start_keeper()?;
    let early_code = Arc::new(OnceLock::new());
    thread::Builder::new().spawn({
        let (early_code, caught) = (Arc::clone(&early_code), caught.handle());
        move || await_early_code(from_keeper, &early_code, &caught)
    })?;

    let status = loop {
        // Signals go to this thread, so another one could decide before the handler has set `has_ctrl_c`.
        if let Some(&code) = early_code.get() {
            repeat_ctrl_c(code, &has_ctrl_c);
            process::exit(code);
        }
        if let Some(status) = reap(keeper) {
            break status;
        }
        for info in caught.wait() {
            let Some(signal) = Signal::from_named_raw(info.si_signo).filter(|it| *it != Signal::CHILD) else {
                continue;
            };
            let is_from_terminal = platform::is_from_terminal(signal, info.si_code);
            // This fails only if the keeper has ended.
            let _ = to_keeper.write_all(&[Received { signal, is_from_terminal }.to_byte()]);
        }
    };

    if status.signaled() {
        // Nothing renews the lease any more.
        while !processes.have_ended() {
            processes.send(Signal::KILL);
            let _ = wait(WaitOptions::empty());
        }
        return Ok(exit_of(status).because(format_args!("{KEEPER_NAME} was killed, so the command is too")));
    }
    repeat_ctrl_c(exit_of(status).code(), &has_ctrl_c);
    Ok(exit_of(status))
}

fn start_keeper() -> io::Result<(Pid, PipeWriter, PipeReader)> {
    let (signals, to_keeper) = io::pipe()?;
    let (from_keeper, exit_code) = io::pipe()?;
    for inherited in [signals.as_fd(), exit_code.as_fd()] {
        fcntl_setfd(inherited, FdFlags::empty())?;
    }
    let keeper = Command::new(env::current_exe()?)
        .arg0(KEEPER_NAME)
        .args(env::args_os().skip(1))
        .env(PIPES_VARIABLE, format!("{},{}", signals.as_raw_fd(), exit_code.as_raw_fd()))
        .spawn()?;
    Ok((Pid::from_child(&keeper), to_keeper, from_keeper))
}

/// Ends the wait for signals if the keeper sends an exit code. It does when the command has ended, but other processes have not.
fn await_early_code(mut from_keeper: PipeReader, early_code: &OnceLock<i32>, caught: &Handle) {
    let mut code = [0];
    if from_keeper.read_exact(&mut code).is_ok() {
        early_code.get_or_init(|| code[0].into());
        caught.close();
    }
}

/// Ends this process by SIGINT if Ctrl-C has ended the command. After an exit code, a shell would continue its script.
fn repeat_ctrl_c(code: i32, has_ctrl_c: &AtomicBool) {
    if code == Exit::Interrupted.code() && has_ctrl_c.load(Ordering::SeqCst) {
        let _ = emulate_default_handler(Signal::INT.as_raw());
    }
}

/// Reaps all children that have ended, as the first process of a container must. Returns the keeper's status if it is one.
fn reap(keeper: Pid) -> Option<WaitStatus> {
    while let Ok(Some((child, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
        if child == keeper && !status.stopped() {
            return Some(status);
        }
        // The lease would end while the job runs.
        if child == keeper && status.stopping_signal() == Some(Signal::STOP.as_raw()) {
            let _ = kill_process(keeper, Signal::CONT);
        }
    }
    None
}
