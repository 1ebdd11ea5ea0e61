//! Tests of `kv-server dev --fixture`, as the tests of an application use it.

use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::path::Path;
use std::process::Stdio;

use serde::Deserialize;
use tokio::process::Command;

use crate::support::process::{Client, kv_server, lines, wrapped};

#[path = "../../../kv-client/examples/fixture.rs"]
#[expect(dead_code, reason = "the `main` of the example")]
mod example;

#[derive(Deserialize)]
struct Ports {
    endpoints: Vec<SocketAddr>,
    http: Vec<String>,
    pids: Vec<String>,
}

fn fixture(nodes: &str, temporary: &Path) -> Command {
    let mut command = kv_server(&["dev", "--fixture", "--nodes", nodes]);
    command.env("TMPDIR", temporary).stdout(Stdio::piped());
    command
}

fn is_empty(folder: &Path) -> bool {
    folder.read_dir().unwrap().next().is_none()
}

#[tokio::test]
async fn the_example_gives_each_test_its_own_store() {
    let store = || example::store(env!("CARGO_BIN_EXE_kv-server"));
    let ((_first_server, first), (_second_server, second)) = tokio::try_join!(store(), store()).unwrap();
    first.put("k", "v").await.committed().unwrap();
    assert!(second.get("k").await.unwrap().value.is_none());
}

#[tokio::test]
async fn a_fixture_prints_one_line_and_outlives_the_thread_that_started_it() {
    let client = Client::start();
    let temporary = tempfile::tempdir().unwrap();
    let tokio = tokio::runtime::Handle::current();
    let start = || {
        let _entered = tokio.enter();
        let mut child = fixture("3", temporary.path()).spawn().unwrap();
        // The thread stays until the fixture is under way.
        while is_empty(temporary.path()) && child.try_wait().unwrap().is_none() {
            std::thread::yield_now();
        }
        child
    };
    let mut child = std::thread::scope(|scope| scope.spawn(start).join().unwrap());

    let mut output = lines(child.stdout.take());
    let ports: Ports = serde_json::from_str(&client.line_with(&mut output, "").await).unwrap();
    assert_eq!(ports.endpoints.len(), 3);
    assert_eq!(ports.http.len(), if cfg!(feature = "http") { 3 } else { 0 });
    for url in &ports.http {
        TcpStream::connect(url.strip_prefix("http://").unwrap()).unwrap();
    }
    for endpoint in &ports.endpoints {
        client.put(endpoint.port(), "k", "v").await;
    }

    client.stop("TERM", &mut child).await;
    assert_eq!(output.next_line().await.unwrap(), None);
    assert!(is_empty(temporary.path()));
}

#[tokio::test]
async fn a_test_can_kill_a_node_by_its_process_id() {
    let client = Client::start();
    let temporary = tempfile::tempdir().unwrap();
    let mut child = fixture("3", temporary.path()).stderr(Stdio::null()).spawn().unwrap();
    let mut output = lines(child.stdout.take());
    let ports: Ports = serde_json::from_str(&client.line_with(&mut output, "").await).unwrap();
    assert_eq!(ports.pids.len(), 3);

    let killed = Command::new("kill").args(["-KILL", &ports.pids[2]]).status().await.unwrap();
    assert!(killed.success());
    client.eventually("the third node ends", async || UdpSocket::bind(ports.endpoints[2]).ok()).await;

    client.stop("TERM", &mut child).await;
}

#[tokio::test]
async fn a_fixture_ends_when_its_parent_is_killed() {
    let client = Client::start();
    let temporary = tempfile::tempdir().unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-c", "\"$@\" & wait", "sh"]);
    let mut parent = wrapped(shell, &fixture("1", temporary.path())).stdout(Stdio::piped()).spawn().unwrap();
    let mut output = lines(parent.stdout.take());
    let ports: Ports = serde_json::from_str(&client.line_with(&mut output, "").await).unwrap();
    assert!(!is_empty(temporary.path()));

    parent.kill().await.unwrap();
    client.eventually("the data is removed", async || is_empty(temporary.path()).then_some(())).await;
    client.eventually("the node ends", async || UdpSocket::bind(ports.endpoints[0]).ok()).await;
}

#[tokio::test]
async fn a_fixture_whose_reader_is_gone_ends() {
    let temporary = tempfile::tempdir().unwrap();
    let mut child = fixture("1", temporary.path()).stderr(Stdio::null()).spawn().unwrap();
    drop(child.stdout.take());
    assert_eq!(Client::start().ended(&mut child).await.code(), Some(1));
    assert!(is_empty(temporary.path()));
}
