//! One node of `kv-server dev`: its command line, its process and its restarts.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use kv_client::shell::quote;
use rpc_core::runtime::{Instant, Runtime};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::mpsc;

use super::audience::Audience;
use super::folder::Folder;
use crate::config::{RunConfig, memory};
use crate::process::exit::Exit;

/// Node of the cluster, running or not.
pub(super) struct Node {
    pub(super) plan: NodePlan,
    /// `None` if the process has ended.
    pub(super) process: Option<Process>,
    audience: Audience,
    started: Option<Instant>,
    /// Pause before the next restart.
    pause: Duration,
    again: Option<Instant>,
}

impl Node {
    pub(super) fn new(plan: NodePlan, audience: Audience) -> Self {
        Self { plan, process: None, audience, started: None, pause: PAUSE_MIN, again: None }
    }

    pub(super) fn start(
        &mut self,
        runtime: &Runtime,
        deaths: &mpsc::Sender<(u64, ExitStatus)>,
    ) -> Result<(), Exit> {
        self.again = None;
        self.started = Some(runtime.now());
        let process = self.plan.start(runtime, deaths.clone())?;
        let NodePlan { id, address, data, log, .. } = &self.plan;
        self.audience.progress(&format!(
            "node {id}  pid {:<7} {address}  {}  (log: {})",
            process.pid,
            data.display(),
            log.display(),
        ));
        self.process = Some(process);
        Ok(())
    }

    /// Returns the time of the next restart, if one is planned.
    pub(super) fn due(&self) -> Option<Instant> {
        self.again
    }

    /// Handles the end of the process: prints the reason, and plans a restart or prints the command for it.
    ///
    /// A node that was asked to stop stays down, as with `Restart=on-failure` in systemd.
    pub(super) fn ended(&mut self, now: Instant, status: ExitStatus) {
        self.process = None;
        let id = self.plan.id;
        if STAYS_DOWN.contains(&status.code()) {
            self.audience.problem(&format!(
                "node {id} ended ({status}); the line that starts it again:\n  {}",
                self.plan.command_line()
            ));
        } else {
            if self.started.is_some_and(|started| now - started >= LONG_LIFE) {
                self.pause = PAUSE_MIN;
            }
            self.audience
                .problem(&format!("node {id} died ({status}) and is started again in {:?}", self.pause));
            self.again = Some(now + self.pause);
            self.pause = (self.pause * 2).min(PAUSE_MAX);
        }
        if let Some(words) = self.plan.last_words() {
            self.audience.problem(&format!("  last log line: {words}"));
        }
    }

    /// Restarts the node, unless the user has already done so.
    pub(super) fn start_again(&mut self, runtime: &Runtime, deaths: &mpsc::Sender<(u64, ExitStatus)>) {
        let (id, address) = (self.plan.id, self.plan.address);
        if UdpSocket::bind(address).is_err() {
            self.again = None;
            self.audience.problem(&format!(
                "node {id} is not started again: {address} is in use, perhaps by a node started by hand"
            ));
        } else if let Err(error) = self.start(runtime, deaths) {
            self.again = Some(runtime.now() + self.pause);
            self.audience.problem(&error.to_string());
        }
    }
}

/// Exit codes after which a node is not restarted: it was asked to stop (0, 130, 143), or it would be refused
/// again (2, 7).
const STAYS_DOWN: [Option<i32>; 5] = [Some(0), Some(2), Some(7), Some(130), Some(143)];
/// Pause before the first restart, in which people can see what the others do. It doubles with each restart
/// after a short run, up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Run time after which the pause is reset to [`PAUSE_MIN`].
const LONG_LIFE: Duration = Duration::from_secs(10);

/// Process of a running node.
pub(super) struct Process {
    pub(super) pid: u32,
    /// Closing this pipe asks the node to stop.
    pub(super) pipe: Option<ChildStdin>,
    /// Dropping this sender kills the process.
    pub(super) kill: Option<mpsc::Sender<()>>,
}

/// Parameters of the process of one node.
pub(super) struct NodePlan {
    pub(super) id: u64,
    pub(super) address: SocketAddr,
    program: PathBuf,
    arguments: Vec<String>,
    /// Options that tie the process to this one. The command for a start by hand does not contain them.
    bonds: Vec<OsString>,
    data: PathBuf,
    log: PathBuf,
    /// Offset in the log at which the output of the latest process begins.
    log_begin: u64,
}

impl NodePlan {
    pub(super) fn new(
        program: &Path,
        folder: &Folder,
        (id, address): (u64, SocketAddr),
        addresses: &[SocketAddr],
        options: &[String],
    ) -> Self {
        let mut bonds = vec!["--supervised".into()];
        if folder.is_temporary() {
            bonds.extend(["--temporary".into(), folder.path().into()]);
        }
        if let Some(memory) = memory::share(addresses.len()) {
            bonds.extend(["--memory".into(), memory.to_string().into()]);
        }
        let folder = folder.path();
        let data = folder.join(format!("node{id}"));
        let members = addresses.iter().enumerate().map(|(index, address)| format!("{}={address}", index + 1));
        let mut arguments = vec![
            "run".to_owned(),
            "--id".to_owned(),
            id.to_string(),
            "--members".to_owned(),
            members.collect::<Vec<_>>().join(","),
            "--data".to_owned(),
            data.display().to_string(),
        ];
        arguments.extend_from_slice(options);
        let log = folder.join(format!("node{id}.log"));
        Self { id, address, program: program.to_owned(), arguments, bonds, data, log, log_begin: 0 }
    }

    /// Starts the process in its own process group, so that Ctrl-C in the terminal does not reach it.
    pub(super) fn start(
        &mut self,
        runtime: &Runtime,
        deaths: mpsc::Sender<(u64, ExitStatus)>,
    ) -> Result<Process, Exit> {
        let failed = |what: &str, error: io::Error| Exit::Fatal(format!("node {}: {what}: {error}", self.id));
        let log = File::options().create(true).append(true).open(&self.log);
        let log = log.map_err(|error| failed(&self.log.display().to_string(), error))?;
        self.log_begin = log.metadata().map_or(0, |metadata| metadata.len());
        let mut command = Command::new(&self.program);
        // The arguments are complete. Variables that are meant for another node must not add to them.
        for name in RunConfig::environment() {
            command.env_remove(name);
        }
        let mut child = command
            .args(&self.arguments)
            .args(&self.bonds)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| failed("not started", error))?;
        let pid = child.id().unwrap_or_default();
        let pipe = child.stdin.take();
        let (kill, killed) = mpsc::channel(1);
        runtime.spawn("node process", watch(self.id, child, killed, deaths));
        Ok(Process { pid, pipe, kill: Some(kill) })
    }

    /// Returns the shell command that starts this node again.
    fn command_line(&self) -> String {
        let words = std::iter::once(self.program.display().to_string()).chain(self.arguments.iter().cloned());
        words.map(|word| quote(&word)).collect::<Vec<_>>().join(" ")
    }

    /// Returns the last message in the log of the latest process, which usually says why it ended.
    pub(super) fn last_words(&self) -> Option<String> {
        let mut log = File::open(&self.log).ok()?;
        let end = log.seek(SeekFrom::End(0)).ok()?;
        let begin = self.log_begin.max(end.saturating_sub(LAST_WORDS_SIZE_MAX));
        log.seek(SeekFrom::Start(begin)).ok()?;
        let mut words = Vec::new();
        log.take(LAST_WORDS_SIZE_MAX).read_to_end(&mut words).ok()?;
        let words = String::from_utf8_lossy(&words);
        let words = words.rfind("kv-server: ").map_or_else(
            || words.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default(),
            |begin| words[begin..].trim_end(),
        );
        (!words.is_empty()).then(|| words.to_owned())
    }
}

/// Maximum number of bytes read from the end of a log.
const LAST_WORDS_SIZE_MAX: u64 = 4 * 1024;

/// Waits until the process ends and reports its exit status. Kills it when the sender of `killed` is dropped.
async fn watch(
    id: u64,
    mut child: Child,
    mut killed: mpsc::Receiver<()>,
    deaths: mpsc::Sender<(u64, ExitStatus)>,
) {
    let status = tokio::select! {
        biased;
        status = child.wait() => status,
        _ = killed.recv() => {
            // Fails only if the process has already ended.
            let _ = child.start_kill();
            child.wait().await
        }
    };
    if let Ok(status) = status {
        let _ = deaths.send((id, status)).await;
    }
}
