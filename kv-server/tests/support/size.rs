//! Helpers of the tests in `size`.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kv_client::api::{ChangeError, KvError, KvSizeClient, MemberChange, ResizeRequest, Resized, Role};
use kv_client::{Client, Outcome};
use kv_server::server::{Server, ServerConfig};
use kv_server_cluster::size::{Pattern, SizeConfig};
use raft_node::NodeConfig;
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::resolver::Literal;
use raft_node::status::Status;
use rpc_core::peer::Peer;
use rpc_core::rpc::CallError;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;
use rpc_core::sim::{OBSERVER, World};

use crate::support::cluster::key;

const PODS: u64 = 7;
/// Time in which every node has asked for its place several times.
pub(crate) const A_WHILE: Duration = Duration::from_secs(3);

pub(crate) struct Pods {
    pub(crate) world: World,
    pub(crate) clock: Runtime,
    pub(crate) peer: Peer,
    pub(crate) disks: Vec<SimDisk>,
    pub(crate) servers: Mutex<BTreeMap<u64, Server>>,
}

pub(crate) fn simulate<F: Future<Output = ()> + Send + 'static>(seed: u64, test: impl FnOnce(Pods) -> F) {
    let world = World::new(seed);
    let clock = world.observer();
    let socket = world.bind(OBSERVER, SocketAddr::from((Ipv4Addr::LOCALHOST, 9_000)));
    let peer = Peer::builder(clock.clone()).security(Security::insecure()).start(socket).unwrap();
    let disks = (0..PODS).map(|_| SimDisk::new(world.fork_random(), SimDiskOptions::default())).collect();
    world.run(test(Pods { world: world.clone(), clock, peer, disks, servers: Mutex::default() }));
}

pub(crate) fn pattern() -> Pattern {
    Pattern::of("127.0.0.1:730{}").unwrap()
}

fn address(number: u64) -> SocketAddr {
    pattern().address(number).parse().unwrap()
}

impl Pods {
    /// Starts pods with the setting `size`.
    pub(crate) async fn start(&self, numbers: impl IntoIterator<Item = u64>, size: u64) {
        for number in numbers {
            let runtime = self.world.start(number + 1);
            let socket = self.world.bind(number + 1, address(number));
            let disk = self.disks[number as usize].open(&runtime);
            let size = SizeConfig { pattern: pattern(), number, size, replaces_lost: true };
            let mut node = NodeConfig::new(number, size.members());
            node.joining = number >= size.size;
            let config = ServerConfig { size: Some(size), ..ServerConfig::new(node, Security::insecure()) };
            let starting = Server::start(runtime.clone(), disk, socket, config, Arc::new(Literal));
            let server = runtime.spawn("start", starting).await.unwrap().unwrap();
            self.servers.lock().unwrap().insert(number, server);
        }
    }

    /// Starts a new cluster, and writes the key that [`Pods::has_voters`] looks for.
    pub(crate) async fn install(&self, size: u64) {
        self.start(0..size, size).await;
        assert!(matches!(self.client().put(key("k"), key("v")).await, Outcome::Committed { .. }));
    }

    pub(crate) fn kill(&self, numbers: impl IntoIterator<Item = u64>) {
        for number in numbers {
            self.world.crash(number + 1);
            self.disks[number as usize].crash();
            self.servers.lock().unwrap().remove(&number);
        }
    }

    pub(crate) fn lose(&self, number: u64) {
        self.kill([number]);
        self.disks[number as usize].wipe();
    }

    pub(crate) fn client(&self) -> Client {
        let endpoints: Vec<_> = self.servers.lock().unwrap().keys().map(|it| address(*it).into()).collect();
        let builder = Client::builder(self.clock.clone(), self.peer.clone());
        builder.endpoints(endpoints).timeout(Duration::from_secs(30)).build()
    }

    pub(crate) fn status(&self, number: u64) -> Status {
        self.servers.lock().unwrap()[&number].node().status()
    }

    /// Waits for a leader whose status passes `check`. Returns its number.
    pub(crate) async fn leader_with(&self, what: &str, check: impl Fn(&Status) -> bool) -> u64 {
        for _ in 0..3_000 {
            let numbers: Vec<u64> = self.servers.lock().unwrap().keys().copied().collect();
            let leads = |status: Status| status.role == Role::Leader && status.is_ready() && check(&status);
            if let Some(number) = numbers.into_iter().find(|number| leads(self.status(*number))) {
                return number;
            }
            self.clock.sleep(Duration::from_millis(20)).await;
        }
        panic!("no leader with {what}");
    }

    pub(crate) async fn lead(&self, number: u64) {
        let id = Some(self.status(number).id);
        self.client().member_change(MemberChange::Lead { id }).await.unwrap();
    }

    pub(crate) async fn resize(&self, size: u64) -> Result<Resized, ChangeError> {
        loop {
            let leader = KvSizeClient::new(self.peer.remote(address(self.leader_with("", |_| true).await)));
            match leader.resize(ResizeRequest { size }).timeout(Duration::from_secs(60)).await {
                Ok(resized) => return Ok(resized),
                Err(CallError::Method(ChangeError::Refused(KvError::NotLeader { .. }))) => {}
                Err(CallError::Method(error)) => return Err(error),
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Waits until the members are the voters with these numbers, each with the data that its pod has now. Checks
    /// that they remain so, and that the first key is there.
    pub(crate) async fn has_voters(&self, numbers: impl IntoIterator<Item = u64>) {
        let expected: Vec<u64> = numbers.into_iter().collect();
        let is_voter = |status: &Status, number: &u64| {
            let pod = self.servers.lock().unwrap().get(number).map(|it| it.node().status().incarnation);
            let mut members = status.members.iter().filter(|it| it.address == pattern().address(*number));
            members.any(|it| it.voter && pod.is_none_or(|pod| pod == it.incarnation))
        };
        let is_reached = |status: &Status| {
            status.members.len() == expected.len() && expected.iter().all(|number| is_voter(status, number))
        };
        let leader = self.leader_with(&format!("the voters {expected:?}"), is_reached).await;
        let until = self.clock.now() + A_WHILE;
        while self.clock.now() < until {
            assert!(is_reached(&self.status(leader)), "{:?}", self.status(leader).members);
            self.clock.sleep(Duration::from_millis(20)).await;
        }
        assert!(self.client().get(key("k")).await.unwrap().value.is_some());
    }
}
