//! Helpers of the tests in `command`.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Output, Stdio};
use std::time::Duration;

use kv_client::Token;
use kv_client::api::kv_backup_services;
use rpc_core::driver::system;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::peer::Peer;
use rpc_core::rpc::Services;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

use crate::support::played::{Table, services};

/// Simulated node on a real socket.
pub(crate) struct Real {
    pub(crate) table: Table,
    pub(crate) endpoint: String,
    pub(crate) runtime: Runtime,
    _peer: Peer,
}

impl Real {
    pub(crate) fn start() -> Self {
        Self::start_with(Security::insecure())
    }

    pub(crate) fn start_with(security: Security) -> Self {
        Self::start_serving(security, |table| services(table, 1).merge(kv_backup_services(table.node(1))))
    }

    /// Starts a node that reports a member that receives the state.
    pub(crate) fn start_with_learners() -> Self {
        let real = Self::start();
        real.table.lock().has_learner = true;
        real
    }

    pub(crate) fn start_serving(security: Security, services: impl FnOnce(&Table) -> Services) -> Self {
        let runtime = system::runtime(tokio::runtime::Handle::current());
        let table = Table::new(1);
        table.lock().reaches_quorum = true;
        let socket = UdpSocket::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).unwrap();
        let services = services(&table);
        let peer =
            Peer::builder(runtime.clone()).services(services).security(security).start(socket).unwrap();
        Self { table, endpoint: peer.local_addr().to_string(), runtime, _peer: peer }
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        command(&self.endpoint, arguments)
    }

    pub(crate) async fn run(&self, arguments: &[&str]) -> Ended {
        ended(self.command(arguments).output().await.unwrap())
    }

    /// As [`Real::run`], with this text on stdin.
    pub(crate) async fn run_with(&self, arguments: &[&str], text: impl AsRef<[u8]>) -> Ended {
        let mut command = self.command(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // A command that refuses its arguments may end before it reads.
        if let Err(error) = child.stdin.take().unwrap().write_all(text.as_ref()).await {
            assert_eq!(error.kind(), std::io::ErrorKind::BrokenPipe);
        }
        ended(child.wait_with_output().await.unwrap())
    }

    /// Starts a command whose output is kept.
    pub(crate) fn begin(&self, arguments: &[&str]) -> Child {
        self.command(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    /// Waits until the state of the node is as expected.
    pub(crate) async fn until(&self, is_expected: impl Fn(&Table) -> bool) {
        let expected = async {
            while !is_expected(&self.table) {
                self.runtime.sleep(Duration::from_millis(5)).await;
            }
        };
        self.runtime.timeout(Duration::from_secs(10), expected).await.unwrap();
    }

    /// Waits until the node has received a request of this kind.
    pub(crate) async fn until_asked(&self, method: &'static str) {
        self.until(|table| table.calls(1, method) > 0).await;
    }
}

pub(crate) fn command(endpoint: &str, arguments: &[&str]) -> Command {
    // The tests may run under `nohup`, whose children ignore SIGHUP. Only GNU's `env` can undo that.
    let mut command = Command::new("/usr/bin/env");
    command.args(cfg!(target_os = "linux").then_some("--default-signal=HUP"));
    command.arg(env!("CARGO_BIN_EXE_kv-client")).args(arguments);
    command.env_clear().env("KV_ENDPOINTS", endpoint).kill_on_drop(true).stdin(Stdio::null());
    command.envs(NO_SETTINGS);
    command
}

/// Environment in which a command does not read the settings file of the person who runs the tests.
pub(crate) const NO_SETTINGS: [(&str, &str); 1] = [("KV_CLIENT_CONFIG", "/dev/null")];

/// Result of a command.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: Vec<u8>,
    /// Without [`Ended::silence`].
    pub(crate) stderr: String,
    /// The note that no node answers yet. On a busy machine, any command may print it.
    pub(crate) silence: String,
}

impl Ended {
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.stdout).unwrap()
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Checks the exit code, and that the command said this on stderr. With 2 (wrong usage) and 3 (not
    /// found), stdout must be empty as well.
    #[track_caller]
    pub(crate) fn says(&self, code: i32, part: &str) {
        assert!(!matches!(code, 2 | 3) || self.stdout.is_empty(), "{self:?}");
        assert!(self.code == Some(code) && self.stderr.contains(part), "not {code} with {part:?}: {self:?}");
    }
}

pub(crate) fn ended(output: Output) -> Ended {
    let (silence, stderr) = split_silence(std::str::from_utf8(&output.stderr).unwrap());
    Ended { code: output.status.code(), stdout: output.stdout, stderr, silence }
}

/// Returns the lines that say that no node answers yet, and the other ones.
pub(crate) fn split_silence(text: &str) -> (String, String) {
    text.split_inclusive('\n').partition(|line| line.starts_with("kv-client: no node answers yet"))
}

pub(crate) async fn without_server(arguments: &[&str]) -> Ended {
    // The socket stays bound and silent, so that no other process can use the port during the test.
    let silent = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let endpoint = silent.local_addr().unwrap().to_string();
    ended(command(&endpoint, arguments).output().await.unwrap())
}

pub(crate) async fn interrupt(child: &Child, signal: &str) {
    let pid = child.id().unwrap().to_string();
    assert!(Command::new("kill").args([signal, &pid]).status().await.unwrap().success());
}

/// Sends a signal to a command, and waits for its end.
pub(crate) async fn interrupted(child: Child, signal: &str) -> Ended {
    interrupt(&child, signal).await;
    ended(child.wait_with_output().await.unwrap())
}

pub(crate) fn token_in(text: &str) -> Token {
    let word = text.split_whitespace().find(|word| word.starts_with("kv1-"));
    word.unwrap_or_else(|| panic!("no token in {text:?}")).parse().unwrap()
}
