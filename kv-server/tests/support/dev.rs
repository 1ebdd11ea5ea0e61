//! Helpers of the tests in `dev`.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::io::{BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::support::process::{Client, address, free_ports, kv_server, lines, signal, wrapped};

/// Running `kv-server dev` that serves.
pub(crate) struct Dev {
    pub(crate) child: Child,
    pub(crate) output: Lines<BufReader<ChildStdout>>,
    pub(crate) port: u16,
    /// Process id and folder of each node.
    pub(crate) nodes: Vec<(u32, PathBuf)>,
    /// Printed command that the user can try next.
    pub(crate) next: String,
}

impl Dev {
    pub(crate) async fn start(client: &Client, data: Option<&Path>) -> Self {
        Self::start_with(client, data, &[]).await
    }

    pub(crate) async fn start_with(client: &Client, data: Option<&Path>, options: &[&str]) -> Self {
        let port = free_ports(3);
        let mut command = kv_server(&["dev", "--port", &port.to_string()]);
        command.args(options);
        if let Some(data) = data {
            command.arg("--data").arg(data);
        }
        // The tests may run under `nohup`, whose children ignore SIGHUP. Only GNU's `env` can undo that.
        let mut terminal = Command::new("env");
        terminal.args(cfg!(target_os = "linux").then_some("--default-signal=HUP"));
        let mut child = wrapped(terminal, &command).stdout(Stdio::piped()).spawn().unwrap();
        let mut output = lines(child.stdout.take());
        let mut nodes = Vec::new();
        for id in 1..=3 {
            let line = client.line_with(&mut output, &format!("node {id}  pid ")).await;
            let words: Vec<&str> = line.split_whitespace().collect();
            assert_eq!(words[4], address(port + id - 1).to_string(), "{line}");
            nodes.push((words[3].parse().unwrap(), PathBuf::from(words[5])));
        }
        client.line_with(&mut output, "ready: first write after ").await;
        let next = client.line_with(&mut output, "put greeting hello").await;
        Self { child, output, port, nodes, next }
    }

    /// Kills a node, which `dev` restarts after a second.
    pub(crate) async fn kill(&mut self, client: &Client, node: usize) {
        signal("KILL", self.nodes[node - 1].0);
        let died = format!("node {node} died (signal: 9 (SIGKILL)) and is started again in ");
        client.line_with(&mut self.output, &died).await;
    }

    /// Stops a node. Returns the printed command that restarts it.
    pub(crate) async fn stop(&mut self, client: &Client, node: usize) -> String {
        signal("TERM", self.nodes[node - 1].0);
        client.line_with(&mut self.output, &format!("node {node} ended (exit status: 0)")).await;
        client.line_with(&mut self.output, &format!(" run --id {node} ")).await
    }

    pub(crate) fn ports(&self) -> [u16; 3] {
        [self.port, self.port + 1, self.port + 2]
    }
}

/// Runs a command line in a shell.
pub(crate) fn typed(line: &str) -> Child {
    Command::new("sh")
        .args(["-c", &format!("exec {line}")])
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}
