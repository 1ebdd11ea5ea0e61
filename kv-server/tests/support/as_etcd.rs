//! Helpers of the tests in `as_etcd`.

use std::path::Path;
use std::process::Stdio;

use tokio::process::Command;

use crate::support::process::kv_server;

pub(crate) const READY: &str = "ready to serve client requests";
/// The key `a` with the value `b`.
pub(crate) const PAIR: &str = r#"{"key":"YQ==","value":"Yg=="}"#;

/// Returns the command for a node that has its clients at `port`, and its peers at the next one.
pub(crate) fn etcd(name: &str, port: u16, folder: &Path) -> Command {
    let mut command = kv_server(&["etcd", "-name", name, "--log-level=info"]);
    command.arg("--data-dir").arg(folder.join(name));
    command.arg(format!("--listen-client-urls=http://localhost:{port}"));
    command.env("ETCD_LISTEN_PEER_URLS", format!("http://127.0.0.1:{}", port + 1));
    command.stderr(Stdio::piped());
    command
}
