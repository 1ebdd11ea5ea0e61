//! Tests of the same nodes with real sockets, clocks and disks, which check that nothing depends on the
//! simulation.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use raft_node::NodeConfig;
use raft_node::config::LogRetention;
use raft_node::outcome::{OpenOutcome, WriteOutcome};
use rpc_core::driver::udp::UdpSocket;
use rpc_core::runtime::Runtime;

use crate::support::counter::{Counter, add};
use crate::support::real::{Running, address, on_this_machine, start};

/// Writes 128 MB of entries over 80 kB of state. Without purges that would take 240 MB, so log, journal,
/// database and snapshots must free unused space.
#[test]
fn the_folder_stays_as_it_is_however_much_is_written() {
    const CLIENTS: usize = 40;
    const WRITES: u64 = 800;
    on_this_machine(async |runtime: Runtime, folder: &Path| {
        let socket = UdpSocket::bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port");
        let addresses = [address(&socket)];
        let configure = |config: &mut NodeConfig| {
            config.log = LogRetention { entries: 100, entries_max: 1_000, bytes_max: 4 << 20 };
        };
        let Running { node, peer } = start(Counter, &runtime, folder, 1, &addresses, socket, configure).await;
        let deadline = runtime.now() + Duration::from_secs(120);
        let clients = (0..CLIENTS).map(|client| {
            let node = node.clone();
            async move {
                let OpenOutcome::Opened { session } = node.open_session(client as u128, deadline).await
                else {
                    panic!("not opened")
                };
                let name = format!("{:04000}", client % 20);
                for sequence in 1..=WRITES {
                    let outcome = node.write(session, sequence, sequence, add(&name, 1), deadline).await;
                    assert!(matches!(outcome, WriteOutcome::Settled(_)), "{outcome:?}");
                }
            }
        });
        join_all(clients).await;
        let size = size_of(&folder.join("1"));
        assert!(size < 100_000_000, "{size} bytes");
        node.shutdown(Duration::from_secs(5)).await;
        peer.close().await;
    });
}

/// Returns the size of all files below `folder` in bytes, except for the ballast file.
fn size_of(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry"));
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => size_of(&entry.path()),
        Ok(metadata) if entry.file_name() != "BALLAST" => metadata.len(),
        // Files of the database may be removed in the meantime.
        Ok(_) | Err(_) => 0,
    };
    entries.map(size).sum()
}
