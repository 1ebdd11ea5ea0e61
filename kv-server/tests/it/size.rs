//! Clusters with a size in a simulated world. The nodes are started and stopped as the pods of a StatefulSet.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kv_client::api::{
    ChangeError, KvError, KvSizeClient, MemberChange, ResizeRequest, Resized, Role, RosterChange,
};
use kv_client::{Client, Outcome};
use kv_server::server::{Server, ServerConfig};
use kv_server::size::{Pattern, SizeConfig};
use raft_node::NodeConfig;
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::resolver::Literal;
use raft_node::status::Status;
use rpc_core::peer::Peer;
use rpc_core::rpc::CallError;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;
use rpc_core::sim::{OBSERVER, World, sweep};

use crate::cluster::key;

const PODS: u64 = 7;
/// Time in which every node has asked for its place several times.
const A_WHILE: Duration = Duration::from_secs(3);

struct Pods {
    world: World,
    clock: Runtime,
    peer: Peer,
    disks: Vec<SimDisk>,
    servers: Mutex<BTreeMap<u64, Server>>,
}

fn simulate<F: Future<Output = ()> + Send + 'static>(seed: u64, test: impl FnOnce(Pods) -> F) {
    let world = World::new(seed);
    let clock = world.observer();
    let socket = world.bind(OBSERVER, SocketAddr::from((Ipv4Addr::LOCALHOST, 9_000)));
    let peer = Peer::builder(clock.clone()).security(Security::insecure()).start(socket).unwrap();
    let disks = (0..PODS).map(|_| SimDisk::new(world.fork_random(), SimDiskOptions::default())).collect();
    world.run(test(Pods { world: world.clone(), clock, peer, disks, servers: Mutex::default() }));
}

fn pattern() -> Pattern {
    Pattern::of("127.0.0.1:730{}").unwrap()
}

fn address(number: u64) -> SocketAddr {
    pattern().address(number).parse().unwrap()
}

impl Pods {
    /// Starts pods with the setting `size`.
    async fn start(&self, numbers: impl IntoIterator<Item = u64>, size: u64) {
        for number in numbers {
            let runtime = self.world.start(number + 1);
            let socket = self.world.bind(number + 1, address(number));
            let disk = self.disks[number as usize].open(&runtime);
            let size = SizeConfig { pattern: pattern(), number, size, replaces_lost: true };
            let mut node = NodeConfig::new(number, size.members());
            node.joining = number >= size.size;
            let others = node.members.iter().filter(|it| it.0 != number).map(|it| it.1.clone()).collect();
            let config = ServerConfig::new(node, Security::insecure());
            let starting = Server::start(runtime.clone(), disk, socket, config, Arc::new(Literal));
            let server = runtime.spawn("start", starting).await.unwrap().unwrap();
            server.keep_size(size, others, Arc::new(Literal));
            self.servers.lock().unwrap().insert(number, server);
        }
    }

    /// Starts a new cluster, and writes the key that [`Pods::has_voters`] looks for.
    async fn install(&self, size: u64) {
        self.start(0..size, size).await;
        assert!(matches!(self.client().put(key("k"), key("v")).await, Outcome::Committed { .. }));
    }

    fn kill(&self, numbers: impl IntoIterator<Item = u64>) {
        for number in numbers {
            self.world.crash(number + 1);
            self.disks[number as usize].crash();
            self.servers.lock().unwrap().remove(&number);
        }
    }

    fn lose(&self, number: u64) {
        self.kill([number]);
        self.disks[number as usize].wipe();
    }

    fn client(&self) -> Client {
        let endpoints: Vec<_> = self.servers.lock().unwrap().keys().map(|it| address(*it).into()).collect();
        let builder = Client::builder(self.clock.clone(), self.peer.clone());
        builder.endpoints(endpoints).timeout(Duration::from_secs(30)).build()
    }

    fn status(&self, number: u64) -> Status {
        self.servers.lock().unwrap()[&number].node().status()
    }

    /// Waits for a leader whose status passes `check`. Returns its number.
    async fn leader_with(&self, what: &str, check: impl Fn(&Status) -> bool) -> u64 {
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

    async fn lead(&self, number: u64) {
        let id = Some(self.status(number).id);
        self.client().member_change(MemberChange::Lead { id }).await.unwrap();
    }

    async fn resize(&self, size: u64) -> Result<Resized, ChangeError> {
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
    async fn has_voters(&self, numbers: impl IntoIterator<Item = u64>) {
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

#[test]
fn three_become_five_and_three_and_five_again_with_the_old_volumes() {
    simulate(1, async |pods| {
        pods.install(3).await;
        assert_eq!(pods.resize(5).await.unwrap().missing, [3, 4]);
        pods.start(3..5, 5).await;
        pods.has_voters(0..5).await;

        pods.lead(4).await;
        assert_eq!(pods.resize(3).await.unwrap().removed, [4, 3]);
        // Until they are deleted, the removed pods run or restart with the old setting, with or without their data.
        pods.kill([3]);
        pods.start([3], 5).await;
        pods.has_voters(0..3).await;
        pods.lose(4);
        pods.start([4], 5).await;
        pods.has_voters(0..3).await;
        assert_eq!(pods.resize(3).await, Ok(Resized::default()));

        pods.kill(3..5);
        pods.resize(5).await.unwrap();
        pods.start(3..5, 5).await;
        pods.has_voters(0..5).await;
    });
}

#[test]
fn new_pods_that_are_a_majority_found_nothing_while_the_old_ones_are_silent() {
    for (old, new) in sweep::cases([(1, 3), (3, 7)]) {
        simulate(old, async move |pods| {
            pods.install(old).await;
            pods.kill(0..old);
            pods.start(old..new, new).await;
            pods.clock.sleep(A_WHILE).await;
            assert!((old..new).all(|number| pods.status(number).cluster.is_none()));
            pods.start(0..old, old).await;
            pods.has_voters(0..new).await;
        });
    }
}

#[test]
fn a_cluster_shrinks_below_its_old_quorum_and_a_rollback_restores_it() {
    for (old, new) in sweep::cases([(3, 1), (5, 2)]) {
        simulate(old, async move |pods| {
            pods.install(old).await;
            pods.lead(old - 1).await;
            pods.resize(new).await.unwrap();
            // The upgrade fails before any pod is deleted.
            pods.resize(old).await.unwrap();
            pods.has_voters(0..old).await;

            pods.resize(new).await.unwrap();
            pods.kill(new..old);
            pods.has_voters(0..new).await;
            pods.resize(old).await.unwrap();
            pods.start(new..old, old).await;
            pods.has_voters(0..old).await;
        });
    }
}

#[test]
fn pods_that_come_or_go_without_a_resize_change_nothing() {
    simulate(4, async |pods| {
        pods.install(5).await;
        pods.start(5..7, 5).await;
        pods.has_voters(0..5).await;
        pods.lead(0).await;
        pods.kill(3..7);
        pods.has_voters(0..5).await;
        assert_eq!(pods.resize(3).await.unwrap().removed, [4, 3]);
    });
}

#[test]
fn a_resize_that_would_cost_the_quorum_changes_nothing() {
    simulate(5, async |pods| {
        pods.install(5).await;
        pods.lead(2).await;
        pods.kill([1]);
        pods.clock.sleep(A_WHILE).await;
        assert_eq!(pods.resize(2).await, Err(ChangeError::QuorumAtRisk { alive: vec![0], needed: 2 }));
        assert_eq!(pods.servers.lock().unwrap()[&2].node().cluster_size(), None);
        pods.has_voters(0..5).await;
        assert_eq!(pods.resize(5).await, Ok(Resized::default()), "a silent pod does not block an update");
    });
}

#[test]
fn a_lost_volume_heals_also_under_a_leader_beyond_the_old_setting() {
    simulate(6, async |pods| {
        pods.install(3).await;
        pods.resize(5).await.unwrap();
        pods.start(3..5, 5).await;
        pods.has_voters(0..5).await;
        pods.lead(4).await;
        // The second time, the lost member has an id that the cluster gave it.
        for number in [0, 0, 3] {
            pods.lose(number);
            pods.start([number], 3).await;
            pods.has_voters(0..5).await;
        }
    });
}

#[test]
fn a_member_that_an_operator_removed_stays_out_until_the_next_resize() {
    simulate(7, async |pods| {
        pods.install(3).await;
        pods.resize(3).await.unwrap();
        pods.lead(0).await;
        pods.clock.sleep(A_WHILE).await;
        pods.client().member_change(MemberChange::Remove { id: 1 }).await.unwrap();
        pods.has_voters([0, 2]).await;
        pods.resize(3).await.unwrap();
        pods.has_voters(0..3).await;
    });
}

#[test]
fn a_read_replica_outlasts_a_resize_and_the_loss_of_its_volume() {
    simulate(8, async |pods| {
        pods.install(1).await;
        let added = RosterChange::Add { peer_urls: vec![pattern().address(1)], learner: true };
        pods.client().roster_change(added).await.unwrap();
        for _ in 0..2 {
            pods.start([1], 1).await;
            let incarnation = pods.status(1).incarnation;
            let has_joined = |status: &Status| matches!(&status.members[..], [_, replica] if replica.incarnation == incarnation && !replica.voter);
            pods.leader_with("the replica", has_joined).await;
            assert_eq!(pods.resize(1).await, Ok(Resized::default()));
            pods.clock.sleep(A_WHILE).await;
            assert!(has_joined(&pods.status(0)));
            pods.lose(1);
        }
    });
}

#[test]
fn a_resize_at_any_moment_of_a_join_leaves_no_member_behind() {
    for seed in 0..4 {
        simulate(seed, async move |pods| {
            pods.install(3).await;
            pods.resize(5).await.unwrap();
            pods.start(3..5, 5).await;
            pods.clock.sleep(Duration::from_millis(seed * 14)).await;
            pods.resize(3).await.unwrap();
            let leader = pods.leader_with("", |_| true).await;
            assert_eq!(pods.status(leader).members.len(), 3);
            pods.has_voters(0..3).await;
        });
    }
}
