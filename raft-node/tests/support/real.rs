//! Helpers of the tests in `real`.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use raft_node::disk::real;
use raft_node::machine::StateMachine;
use raft_node::resolver::NameCache;
use raft_node::{Boot, Node, NodeConfig};
use rpc_core::driver::system;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::peer::Peer;
use rpc_core::runtime::Runtime;

/// Small, so that a test of a few seconds fills it often.
const JOURNAL_SIZE: u64 = 1 << 20;

pub(crate) struct Running<S: StateMachine> {
    pub(crate) node: Node<S>,
    pub(crate) peer: Peer,
}

pub(crate) async fn start<S: StateMachine>(
    machine: S,
    runtime: &Runtime,
    folder: &Path,
    id: u64,
    addresses: &[impl ToString],
    socket: UdpSocket,
    configure: fn(&mut NodeConfig),
) -> Running<S> {
    let members = (1..).zip(addresses.iter().map(ToString::to_string)).collect();
    let closed = runtime.now() + Duration::from_secs(20);
    let disk = loop {
        match real::open_with(&folder.join(id.to_string()), JOURNAL_SIZE) {
            // The previous node in this process keeps the folder locked until its last task has ended.
            Err(real::OpenError::InUse { .. }) if runtime.now() < closed => {
                runtime.sleep(Duration::from_millis(1)).await;
            }
            opened => break opened.expect("the folder can be opened"),
        }
    };
    let mut config = NodeConfig::new(id, members);
    configure(&mut config);
    let boot = Boot::open(runtime.clone(), disk, Arc::new(machine), config).await.expect("the node opens");
    let builder = Peer::builder(runtime.clone()).services(boot.services());
    let peer = builder.start_insecure(socket).expect("method names differ");
    Running {
        node: boot.start(peer.clone(), Arc::new(NameCache::new(runtime.clone(), peer.local_addr()))),
        peer,
    }
}

/// Runs `test` with a real clock and an empty folder.
pub(crate) fn on_this_machine(test: impl AsyncFnOnce(Runtime, &Path)) {
    let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let runtime = system::runtime(tokio.handle().clone());
    let folder = tempfile::tempdir().expect("a folder");
    tokio.block_on(runtime.clone().enter(test(runtime, folder.path())));
}

pub(crate) fn address(socket: &UdpSocket) -> SocketAddr {
    use rpc_core::driver::DatagramSocket;
    socket.local_addr()
}
