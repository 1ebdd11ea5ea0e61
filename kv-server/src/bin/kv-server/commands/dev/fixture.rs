//! `dev --fixture`: the ports of a cluster for tests, and its ties to the program that started it.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::process::parent_id;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use futures_util::future::try_join_all;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;
use serde_json::json;

use super::http_ports::HttpPorts;
use super::readiness;
use crate::process::exit::Exit;

/// First port of the pairs. All are below the range from which Linux gives ports to other sockets.
const PORT_FIRST: u16 = 22_000;
const PAIR_COUNT: u16 = 4_000;
/// Time limit of the start, so that a test fails instead of hanging.
const START_TIME_MAX: Duration = Duration::from_secs(60);
/// Pause between two checks of the parent process.
const PARENT_PAUSE: Duration = Duration::from_millis(100);

/// Selects the UDP addresses and the HTTP ports of `count` nodes.
///
/// Each node gets a pair: an even port for HTTP, and the next one for UDP. A UDP socket on the even port locks the
/// pair against other fixtures, also while the node has not started yet or is down.
pub(super) fn ports(runtime: &Runtime, count: usize) -> Result<(Vec<SocketAddr>, HttpPorts), Exit> {
    // With a random start, a client that is left from one test is unlikely to reach the cluster of the next.
    let start = (runtime.random_u128() % u128::from(PAIR_COUNT)) as u16;
    let mut nodes = Vec::new();
    let mut http_ports = HttpPorts::default();
    for pair in (start..PAIR_COUNT).chain(0..start) {
        let http = SocketAddr::from((Ipv4Addr::LOCALHOST, PORT_FIRST + 2 * pair));
        let node = SocketAddr::from((Ipv4Addr::LOCALHOST, http.port() + 1));

        // The lock comes first: even a brief probe could take the port from a node that is starting.
        let Ok(lock) = UdpSocket::bind(http) else { continue };
        if TcpListener::bind(http).is_err() || UdpSocket::bind(node).is_err() {
            continue;
        }

        nodes.push(node);
        http_ports.add(http, lock);
        if nodes.len() == count {
            return Ok((nodes, http_ports));
        }
    }
    let last = PORT_FIRST + 2 * PAIR_COUNT - 1;
    Err(Exit::Fatal(format!("127.0.0.1 has too few free ports from {PORT_FIRST} to {last}")))
}

/// Prints the endpoints and process ids as soon as every node serves, since a test may use any one of them.
pub(super) async fn announce(
    runtime: &Runtime,
    nodes: &[SocketAddr],
    urls: &[String],
    pids: &[u32],
    security: Security,
) -> anyhow::Result<()> {
    let writes = nodes.chunks(1).map(|node| readiness::first_write(runtime, node, security.clone()));
    let served = runtime.timeout(START_TIME_MAX, try_join_all(writes)).await;
    served.map_err(|_| anyhow!("the cluster did not serve within {START_TIME_MAX:?}"))??;

    // Programs read the line as a map of lists of strings, as our example does.
    let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
    // A closed pipe is an error here. It is the only sign of a parent that ended before its id was read.
    let line = json!({ "endpoints": nodes, "http": urls, "pids": pids }).to_string();
    writeln!(io::stdout(), "{line}").context("cannot print the endpoints")
}

/// Completes when the process with the id `parent` is no longer the parent of this one.
///
/// `PR_SET_PDEATHSIG` would need no polling, but it fires when the *thread* that started this process ends.
pub(super) async fn orphaned(runtime: &Runtime, parent: u32) {
    while parent_id() == parent {
        runtime.sleep(PARENT_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rpc_core::driver::system;

    use super::*;

    #[tokio::test]
    async fn fixtures_whose_nodes_have_not_started_share_no_port() {
        let runtime = system::runtime(tokio::runtime::Handle::current());
        let fixtures: Vec<_> = (0..150).map(|_| ports(&runtime, 3).unwrap()).collect();
        let addresses = fixtures.iter().flat_map(|(nodes, http)| nodes.iter().chain(&http.addresses));
        assert_eq!(addresses.collect::<BTreeSet<_>>().len(), 150 * 6);
    }
}
