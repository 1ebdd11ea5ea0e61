//! Shrinks a cluster to one voter and grows it again, until the faults are over. Removed nodes keep running.
//!
//! Mostly it is the leader that goes, and it is cut off during its handover. If it then has to remove itself, its machine stands
//! still while the others go on.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use kv_server::server::Server;
use raft_node::MemberChange;
use raft_node::status::{Role, Status};
use rpc_core::random::SeededRandom;
use rpc_core::runtime::Runtime;

use super::{SimCluster, address};

impl SimCluster {
    /// Starts to change the members, and passes each change to `report`. After the faults, all nodes become voters again.
    pub(crate) fn keep_resizing(&self, report: impl Fn(String) + Send + Sync + 'static) {
        let resizer = Resizer {
            cluster: self.clone(),
            clock: self.world.observer(),
            random: self.world.fork_random(),
            removed: BTreeSet::new(),
            report: Box::new(report),
        };
        self.world.observer().spawn("resizer", resizer.run());
    }
}

struct Resizer {
    cluster: SimCluster,
    clock: Runtime,
    random: SeededRandom,
    /// Nodes that are certainly no members, so that their disks may be wiped.
    removed: BTreeSet<u64>,
    report: Box<dyn Fn(String) + Send + Sync>,
}

/// Leader at one moment.
struct Leader {
    node: u64,
    server: Server,
    status: Status,
}

impl Resizer {
    async fn run(mut self) {
        // The first step of the plan shows that every node has served.
        while self.cluster.state().step_count == 0 {
            self.pause(50, 50).await;
        }

        let all = self.cluster.nodes.len();
        let mut goal = 1;
        loop {
            self.pause(100, 300).await;
            let Some(leader) = self.leader() else { continue };
            let (voters, others): (Vec<u64>, Vec<u64>) =
                self.cluster.nodes.iter().partition(|node| voter_id(&leader.status, **node).is_some());
            if self.cluster.state().is_healed {
                goal = all;
            } else if voters.len() == goal {
                goal = if goal > 1 { 1 } else { self.choose(&GOALS).min(all) };
            }

            if voters.len() < goal {
                let node = self.choose(&others);
                self.add(&leader, node).await;
            } else if voters.len() > goal {
                let node = if self.random.below(4) > 0 { leader.node } else { self.choose(&voters) };
                self.remove(&leader, node).await;
            }
        }
    }

    fn leader(&self) -> Option<Leader> {
        let servers = self.cluster.state().servers.clone();
        let all =
            servers.into_iter().map(|(node, server)| Leader { node, status: server.node().status(), server });
        all.filter(|it| it.status.role == Role::Leader && voter_id(&it.status, it.node).is_some())
            .max_by_key(|it| it.status.vote.term)
    }

    async fn add(&mut self, leader: &Leader, node: u64) {
        if self.removed.remove(&node) && self.random.below(2) == 0 {
            self.cluster.restart_empty(node);
        }
        if self.change(leader, MemberChange::Add { address: address(node).to_string() }, Duration::ZERO).await
        {
            (self.report)(format!("node {node} is added"));
        }
    }

    async fn remove(&mut self, leader: &Leader, node: u64) {
        let Some(id) = voter_id(&leader.status, node) else { return };
        let is_hindered = node == leader.node && self.random.below(8) > 0;
        let delay = if is_hindered { HANDOVER_DELAY } else { Duration::ZERO };
        let removal = self.change(leader, MemberChange::Remove { id }, delay);
        if is_hindered {
            // The request to take over is lost, and any voter may win the next election.
            self.cut_off(&self.cluster.nodes);
            self.pause(550, 700).await;
            self.cut_off(&[]);
        }
        if !removal.await {
            return;
        }

        self.removed.insert(node);
        let status = leader.server.node().status();
        if node == leader.node && status.role == Role::Leader {
            let left = status.members.iter().filter(|member| member.voter).count();
            (self.report)(format!("leader {node} has removed itself, which leaves {left}"));
            self.freeze(node).await;
        } else {
            (self.report)(format!("node {node} is removed"));
        }
    }

    /// Stops a node until the others have gone on. It hears from its clients before it hears from them.
    async fn freeze(&mut self, node: u64) {
        self.cut_off(&[node]);
        if self.random.below(2) == 0 {
            self.cluster.pause(&[node]);
        } else {
            self.cluster.suspend(&[node]);
        }
        self.pause(1_000, 2_000).await;

        self.cluster.resume();
        self.cluster.wake();
        self.pause(200, 400).await;
        self.cut_off(&[]);
    }

    /// Begins a change in the leader's process. The future returns whether it is known to be made.
    ///
    /// The task is held up for `delay` once a handover has begun. Otherwise it would repeat its request, and a handover would
    /// fail only if the leader were elected again within a few milliseconds of the end.
    fn change(
        &self,
        leader: &Leader,
        change: MemberChange,
        delay: Duration,
    ) -> impl Future<Output = bool> + use<> {
        let server = self.cluster.state().servers.get(&leader.node).cloned();
        let task = server.map(|server| {
            let runtime = self.cluster.world.runtime(leader.node);
            let deadline = runtime.now() + PATIENCE;
            runtime.clone().spawn("resize", async move {
                let mut changing = pin!(server.node().change(change, deadline));
                if let Ok(changed) = runtime.timeout(HANDOVER_BEGUN, changing.as_mut()).await {
                    return changed.is_ok();
                }
                runtime.sleep(delay).await;
                changing.await.is_ok()
            })
        });
        async move {
            let Some(task) = task else { return false };
            task.await.unwrap_or(false)
        }
    }

    fn cut_off(&self, nodes: &[u64]) {
        self.cluster.state().cut_off = nodes.to_vec();
        self.cluster.set_links();
    }

    fn choose<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize]
    }

    async fn pause(&mut self, ms_min: u64, ms_max: u64) {
        self.clock.sleep(Duration::from_millis(self.random.between(ms_min, ms_max))).await;
    }
}

/// Returns the member id of a node if it votes.
fn voter_id(status: &Status, node: u64) -> Option<u64> {
    let address = address(node).to_string();
    status.members.iter().find(|member| member.voter && member.address == address).map(|member| member.id)
}

/// Sizes to which the cluster grows. The step between one voter and two has the most special cases.
const GOALS: [usize; 8] = [2, 2, 2, 2, 2, 3, 4, 5];
/// Time after which a leader that is cut off has asked a successor once.
const HANDOVER_BEGUN: Duration = Duration::from_millis(150);
/// Time from then until the links are back and an election is over.
const HANDOVER_DELAY: Duration = Duration::from_millis(900);
/// Time limit of one change.
const PATIENCE: Duration = Duration::from_secs(2);
