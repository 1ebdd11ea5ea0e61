//! Server processes on loopback, and a client for them.

use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::process::{ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{
    Consistency, GetRequest, KvClient, KvClusterClient, KvNodeClient, OpenRequest, Status, WriteOp,
    WriteReply, WriteRequest,
};
use rpc_core::driver::{key_file, system, udp};
use rpc_core::peer::Peer;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader, Lines};
use tokio::process::{Child, Command};
use tokio::runtime::Handle;

use crate::support::poll;

/// Time limit of any operation. It is much longer than needed, so that only a hang fails.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);
/// Time limit of one call.
const CALL: Duration = Duration::from_secs(5);

/// Returns the first of `count` consecutive ports that are free now, for UDP and for TCP.
///
/// They lie below the range from which the kernel assigns ports, so no client socket takes one before its node
/// has started. Each call gets a block of its own, and each process begins with another block.
pub(crate) fn free_ports(count: u16) -> u16 {
    const FIRST_PORT: u16 = 10_000;
    const BLOCK_SIZE: u16 = 20;
    const BLOCKS: u32 = 500;
    static CALLS: AtomicU32 = AtomicU32::new(0);

    assert!(count <= BLOCK_SIZE);
    let is_free = |port| UdpSocket::bind(address(port)).is_ok() && TcpListener::bind(address(port)).is_ok();
    for _ in 0..BLOCKS {
        let block = (std::process::id() * 7 + CALLS.fetch_add(1, Ordering::Relaxed)) % BLOCKS;
        let first = FIRST_PORT + u16::try_from(block).unwrap() * BLOCK_SIZE;
        if (first..first + count).all(is_free) {
            return first;
        }
    }
    panic!("no {count} consecutive ports are free");
}

pub(crate) fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Returns the command `kv-server` with these arguments, without the variables that the environment of the
/// tests may hold for it. It prints only messages that the log filter does not affect.
pub(crate) fn kv_server(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kv-server"));
    for name in
        ["ID", "MEMBERS", "LISTEN", "DATA", "JOIN", "ENABLE_FAULTS", "KEY_FILE", "INSECURE", "HTTP", "CONFIG"]
    {
        command.env_remove(format!("KV_{name}"));
    }
    command.env("KV_CLIENT_CONFIG", "/dev/null");
    command.args(arguments).env("KV_LOG", "off").stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Returns a command in which `wrapper` runs `program` with its arguments and environment.
pub(crate) fn wrapped(mut wrapper: Command, program: &Command) -> Command {
    let program = program.as_std();
    wrapper.arg(program.get_program()).args(program.get_args());
    for (name, value) in program.get_envs() {
        match value {
            Some(value) => wrapper.env(name, value),
            None => wrapper.env_remove(name),
        };
    }
    wrapper.stdin(Stdio::null()).kill_on_drop(true);
    wrapper
}

/// Returns the command `kv-server run` for node `id` of `count`, whose ports begin at `port`.
pub(crate) fn run(port: u16, id: u16, count: u16, data: &Path) -> Command {
    let members: Vec<String> = (1..=count).map(|id| format!("{id}={}", address(port + id - 1))).collect();
    let mut command = kv_server(&["run", "--id", &id.to_string(), "--members", &members.join(","), "--data"]);
    command.arg(data);
    // Tests set up users and read their results over UDP, without a key.
    command.env("KV_MEMBERS_ONLY", "false");
    command
}

/// Returns the command `kv-server run` for a cluster of one node.
pub(crate) fn single(port: u16, data: &Path) -> Command {
    run(port, 1, 1, data)
}

/// Returns the command `kv-server run` for node `id` of three, with its own folder in `data`.
pub(crate) fn member(port: u16, id: u16, data: &Path) -> Command {
    run(port, id, 3, &data.join(format!("node{id}")))
}

/// Returns a command of `kv-server` for a file or folder whose node does not run.
pub(crate) fn offline(verb: &str, path: &Path) -> Command {
    let mut command = kv_server(&[verb]);
    command.arg(path);
    command
}

/// Starts three nodes.
pub(crate) fn three(port: u16, data: &Path) -> Vec<Child> {
    (1..=3).map(|id| member(port, id, data).spawn().unwrap()).collect()
}

/// Sends a signal to a process.
pub(crate) fn signal(name: &str, pid: u32) {
    let sent = std::process::Command::new("kill").args([&format!("-{name}"), &pid.to_string()]).status();
    assert!(sent.unwrap().success(), "no process {pid}");
}

/// Returns whether a process exists and is not a zombie.
pub(crate) fn is_alive(pid: u32) -> bool {
    let listed =
        std::process::Command::new("ps").args(["-o", "stat=", "-p", &pid.to_string()]).output().unwrap();
    listed.stdout.trim_ascii().first().is_some_and(|state| *state != b'Z')
}

/// Client for the nodes.
pub(crate) struct Client {
    pub(crate) runtime: Runtime,
    peer: Peer,
}

impl Client {
    /// Starts a client with its own socket, in real time.
    pub(crate) fn start() -> Self {
        Self::start_with(Security::insecure())
    }

    /// As [`start`](Self::start), with the key in `file`.
    pub(crate) fn with_key(file: &Path) -> Self {
        Self::start_with(Security::shared_key(key_file::read(file).unwrap()))
    }

    pub(crate) fn start_with(security: Security) -> Self {
        let runtime = system::runtime(Handle::current());
        let socket = udp::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let peer = Peer::builder(runtime.clone()).security(security).start(socket).unwrap();
        Self { runtime, peer }
    }

    pub(crate) fn local_port(&self) -> u16 {
        self.peer.local_addr().port()
    }

    pub(crate) fn at(&self, port: u16) -> KvClient {
        KvClient::new(self.peer.remote(address(port)))
    }

    pub(crate) fn node_at(&self, port: u16) -> KvNodeClient {
        KvNodeClient::new(self.peer.remote(address(port)))
    }

    pub(crate) fn admin_at(&self, port: u16) -> KvClusterClient {
        KvClusterClient::new(self.peer.remote(address(port)))
    }

    /// Waits until `check` returns a value.
    pub(crate) async fn eventually<T, F: Future<Output = Option<T>>>(
        &self,
        what: &str,
        check: impl Fn() -> F,
    ) -> T {
        poll::eventually(&self.runtime, DEADLINE, what, check).await
    }

    /// Returns a client of the client library for the nodes at `ports`.
    pub(crate) fn library(&self, ports: &[u16]) -> kv_client::Client {
        let endpoints = ports.iter().map(|port| address(*port).to_string().parse().unwrap());
        kv_client::Client::builder(self.runtime.clone(), self.peer.clone()).endpoints(endpoints).build()
    }

    pub(crate) async fn status(&self, port: u16) -> Option<Status> {
        self.node_at(port).status().timeout(CALL).await.ok()
    }

    /// Returns the id of the leader that a node follows, as soon as it does.
    pub(crate) async fn leader(&self, port: u16) -> u64 {
        self.eventually("a leader", async || Some(self.status(port).await?.leader?.id)).await
    }

    /// Sets a key through a node, as soon as it serves.
    pub(crate) async fn put(&self, port: u16, key: &str, value: &str) {
        let nonce = self.runtime.random_u128();
        let opened = self
            .eventually("a session", async || {
                self.at(port).open_session(OpenRequest { nonce }).timeout(CALL).await.ok()
            })
            .await;
        let op = WriteOp::Put { key: bytes(key), value: bytes(value) };
        let (cluster, session) = (opened.cluster, opened.session);
        let request = WriteRequest { cluster, session, sequence: 1, floor: 1, op };
        let answer = self
            .eventually("a write", async || self.at(port).write(request.clone()).timeout(CALL).await.ok())
            .await;
        assert!(matches!(answer.reply, WriteReply::Committed { .. }), "{answer:?}");
    }

    /// Returns the value of a key, read through a node as soon as it serves.
    pub(crate) async fn get(&self, port: u16, key: &str) -> Option<Bytes> {
        let request = GetRequest { key: bytes(key), consistency: Consistency::Linearizable };
        let reply = self
            .eventually("a read", async || self.at(port).get(request.clone()).timeout(CALL).await.ok())
            .await;
        reply.value.map(|versioned| versioned.value)
    }

    /// Waits for a process to end.
    pub(crate) async fn ended(&self, child: &mut Child) -> ExitStatus {
        let status = self.runtime.timeout(DEADLINE, child.wait()).await;
        status.expect("the process ends").unwrap()
    }

    /// Sends a signal to a process, which must end with exit code 0.
    pub(crate) async fn stop(&self, name: &str, child: &mut Child) {
        signal(name, child.id().unwrap());
        assert_eq!(self.ended(child).await.code(), Some(0), "SIG{name}");
    }

    /// Runs a command that must fail at once, with this exit code and one sentence that has these parts.
    pub(crate) async fn refused(&self, command: Command, code: i32, parts: &[&str]) {
        let (found, said) = self.failure(command).await;
        assert_eq!((found, said.lines().count()), (code, 1), "{said}");
        assert!(parts.iter().all(|part| said.contains(part)), "{said} lacks one of {parts:?}");
    }

    /// Runs a command that must fail at once. Returns its exit code and its standard error.
    pub(crate) async fn failure(&self, mut command: Command) -> (i32, String) {
        let output = self.runtime.timeout(DEADLINE, command.output()).await;
        let Output { status, stderr, .. } = output.expect("the process ends").unwrap();
        let said = String::from_utf8(stderr).unwrap();
        (status.code().expect("it was not killed"), said)
    }

    /// Reads lines until one contains `text`, and returns it.
    pub(crate) async fn line_with<R: AsyncRead + Unpin>(
        &self,
        lines: &mut Lines<BufReader<R>>,
        text: &str,
    ) -> String {
        let mut seen = Vec::new();
        let reading = async {
            loop {
                match lines.next_line().await.unwrap() {
                    Some(line) if line.contains(text) => return Some(line),
                    Some(line) => seen.push(line),
                    None => return None,
                }
            }
        };
        let found = self.runtime.timeout(DEADLINE, reading).await;
        match found {
            Ok(Some(line)) => line,
            Ok(None) => panic!("ended without {text:?}: {seen:#?}"),
            Err(_) => panic!("no {text:?} within {DEADLINE:?}"),
        }
    }
}

pub(crate) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Returns the lines of the output of a child process.
pub(crate) fn lines<R: AsyncRead + Unpin>(output: Option<R>) -> Lines<BufReader<R>> {
    BufReader::new(output.unwrap()).lines()
}
