//! The process that runs the jobs. It takes its signals from the front.

use std::convert::Infallible;
use std::fs::File;
use std::future::pending;
use std::io::{self, Write as _};
use std::os::unix::process::{CommandExt as _, parent_id};
use std::process::{self, ChildStdin, Command};
use std::time::Duration;
use std::{env, thread};

use rpc_core::runtime::Runtime;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, setsid, wait};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout};
use tokio::net::unix::pipe;
use tokio::select;
use tokio::signal::unix::{self, SignalKind};

use super::command_line::CommandLine;
use super::front::{KEEPER_NAME, PIPES_VARIABLE};
use super::processes::{Processes, exit_of};
use crate::cli::Exit;
use crate::cli::io::platform::{self, Group};
use crate::cli::io::signals::{Received, Signals};

/// Parent of the jobs, and of their orphans.
pub(crate) struct Keeper {
    runtime: Runtime,
    /// SIGCHLD.
    child_ends: unix::Signal,
    to_front: File,
    /// With a terminal, a job stays in the process group of the front, as under flock(1). Otherwise it has its own, so that
    /// a signal to the front's group reaches it once.
    has_terminal: bool,
    front_group: Group,
}

/// Command that was started, with its descendants.
pub(crate) struct Job<'a> {
    keeper: &'a mut Keeper,
    command: Pid,
    /// Exit code of the command, once it has ended.
    exit: Option<Exit>,
    processes: Processes,
    is_killed: bool,
    pub(crate) stdin: Option<ChildStdin>,
}

/// Returns whether a front has started this process.
pub(crate) fn is_this_process() -> bool {
    env::args_os().next().is_some_and(|name| name == KEEPER_NAME)
}

/// Returns the id of the process that the user has started.
pub(crate) fn front_id() -> u32 {
    if is_this_process() { parent_id() } else { process::id() }
}

impl Keeper {
    /// Makes this process the keeper. From now on, `signals` are those that the front passes on.
    pub(crate) fn new(signals: &mut Signals, runtime: &Runtime) -> Result<Self, Exit> {
        Self::take_over(signals, runtime)
            .map_err(|error| Exit::Failure.because(format_args!("cannot start {KEEPER_NAME}: {error}")))
    }

    fn take_over(signals: &mut Signals, runtime: &Runtime) -> io::Result<Self> {
        let pipes = env::var(PIPES_VARIABLE).unwrap_or_default();
        let (from_front, to_front) = pipes.split_once(',').ok_or(io::ErrorKind::NotConnected)?;
        signals.follow_front(pipe::OpenOptions::new().open_receiver(format!("/dev/fd/{from_front}"))?);
        let to_front = File::options().write(true).open(format!("/dev/fd/{to_front}"))?;

        platform::adopt_orphans()?;
        platform::name_process(KEEPER_NAME);
        let front_group = platform::own_group();
        let has_terminal = File::open("/dev/tty").is_ok();
        if !has_terminal {
            setsid()?;
        }
        let child_ends = unix::signal(SignalKind::child())?;
        Ok(Self { runtime: runtime.clone(), child_ends, to_front, has_terminal, front_group })
    }

    /// Starts a command, after `prepare` has set its environment and its stdin.
    pub(crate) fn start(
        &mut self,
        line: CommandLine<'_>,
        prepare: impl Fn(&mut Command),
    ) -> Result<Job<'_>, Exit> {
        let mut processes = Processes::from_now_on();
        let mut child = line.spawn(|command| {
            command.env_remove(PIPES_VARIABLE);
            if !self.has_terminal {
                command.process_group(0);
            }
            prepare(command);
        })?;
        let command = Pid::from_child(&child);
        processes.group = (!self.has_terminal).then_some(command);
        Ok(Job { keeper: self, command, exit: None, processes, is_killed: false, stdin: child.stdin.take() })
    }

    /// Reaps the processes that earlier jobs have left behind. Never completes.
    pub(crate) async fn reap(&mut self) -> Infallible {
        loop {
            while ended_child().is_some() {}
            self.child_end().await;
        }
    }

    async fn child_end(&mut self) {
        if self.child_ends.recv().await.is_none() {
            pending().await
        }
    }
}

impl Job<'_> {
    /// Takes the keeper away from the terminal, so that nothing which stops or kills the job's process group reaches it. It can
    /// start no other job after that.
    pub(crate) fn detach_keeper(&self) {
        // Without a terminal, it has its own session already.
        let _ = setsid();
    }

    /// Passes a signal of the front on. One that ends a process goes to the whole job, and others only to the command.
    pub(crate) fn pass_on(&mut self, received: Received) {
        let signal = received.signal;
        // The terminal has sent its signals to the front's process group.
        match (received.is_ending(), received.is_from_terminal) {
            (true, false) => self.send(signal),
            (true, true) => self.processes.send_outside(self.keeper.front_group, signal),
            (false, false) if self.exit.is_none() => {
                let _ = kill_process(self.command, signal);
            }
            (false, _) => {}
        }
    }

    /// Sends a signal to all processes.
    pub(crate) fn send(&mut self, signal: Signal) {
        self.is_killed |= signal == Signal::KILL;
        self.processes.send(signal);
    }

    /// Waits until the command itself has ended, and returns its exit code.
    pub(crate) async fn command_end(&mut self) -> Exit {
        loop {
            while let Some((child, status)) = ended_child() {
                if child == self.command {
                    self.exit.get_or_insert_with(|| exit_of(status));
                }
            }
            if let Some(exit) = self.exit {
                return exit;
            }
            self.keeper.child_end().await;
        }
    }

    /// Waits until all processes have ended, and returns the exit code of the command.
    pub(crate) async fn end(&mut self) -> Exit {
        loop {
            let exit = self.command_end().await;
            if self.processes.have_ended() {
                return exit;
            }
            if self.is_killed {
                // A process may have started another one just before it was killed.
                self.processes.send(Signal::KILL);
            }
            let poll = self.keeper.runtime.sleep(POLL_INTERVAL);
            select! {
                biased;
                () = self.keeper.child_end() => {}
                () = poll, if !platform::ADOPTS_ORPHANS => {}
            }
        }
    }

    /// Lets the front exit with this code, if the job has processes left. Returns whether it was told so.
    pub(crate) fn dismiss_front(&mut self, exit: Exit) -> bool {
        // The end of a container's first process kills all others.
        if self.processes.have_ended() || parent_id() == 1 {
            return false;
        }
        // Whoever reads the output of the front waits until nothing can write to it any more.
        if let Ok(null) = File::options().read(true).write(true).open("/dev/null") {
            let _ = (dup2_stdin(&null), dup2_stdout(&null), dup2_stderr(&null));
        }
        self.keeper.to_front.write_all(&[exit.code() as u8]).is_ok()
    }
}

impl Drop for Job<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.send(Signal::KILL);
        }
    }
}

fn ended_child() -> Option<(Pid, WaitStatus)> {
    wait(WaitOptions::NOHANG).ok().flatten()
}

/// Time between two looks at the processes, where their end raises no signal.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
