//! Task of every node in a cluster with a size: whenever the node is not sure to be a voter, it asks the leader to
//! add it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use kv_client_protocol::api::{ChangeError, JoinReply, JoinRequest, KvError, KvNodeClient, KvSizeClient};
use kv_server_machine::KvMachine;
use raft_node::Node;
use raft_node::resolver::KnownAddresses;
use raft_node::startup::Decision;
use raft_node::status::{Phase, Role, Status};
use rpc_core::peer::Peer;
use rpc_core::rpc::CallError;
use rpc_core::runtime::Runtime;

use super::SizeConfig;
use crate::backup::Backups;

/// Node that asks for its slot.
pub(crate) struct Applicant {
    pub(crate) runtime: Runtime,
    pub(crate) node: Node<KvMachine>,
    pub(crate) peer: Peer,
    pub(crate) resolver: Arc<dyn KnownAddresses>,
    pub(crate) config: SizeConfig,
    pub(crate) backups: Option<Arc<Backups>>,
    /// Addresses at which the search for the leader begins.
    pub(crate) others: Vec<String>,
}

impl Applicant {
    /// Runs until the node stops.
    pub(crate) async fn run(self) {
        tokio::select! {
            biased;
            _ = self.node.stopped() => {}
            () = self.keep_asking() => {}
        }
    }

    async fn keep_asking(&self) {
        let mut logged = None;
        loop {
            let status = self.node.status();
            if !needs_join(&status) {
                logged = None;
            } else if let Some(objection) = self.objection().await {
                if logged.as_ref() != Some(&objection) {
                    tracing::warn!("this node has no vote: {objection}");
                }
                logged = Some(objection);
            } else if let Some(answer) = self.ask(&status).await {
                let problem = self.problem(answer);
                // A learner that serves is where an operator wants it, or still catches up.
                if let Some(text) = &problem
                    && problem != logged
                    && !status.is_ready()
                {
                    tracing::warn!("this node has no vote: {text}");
                }
                logged = problem;
            }
            self.runtime.sleep(PAUSE).await;
        }
    }

    async fn objection(&self) -> Option<String> {
        self.backups.as_ref().filter(|_| self.config.replaces_lost)?.objection_to_replacing().await
    }

    /// Returns the leader's answer; `None` if there is no leader, or it did not answer.
    async fn ask(&self, status: &Status) -> Option<Result<JoinReply, ChangeError>> {
        let request = JoinRequest {
            number: self.config.number,
            size: self.config.size,
            replaces_lost: self.config.replaces_lost,
            cluster: status.cluster,
            id: status.id,
            incarnation: status.incarnation,
            applied: status.applied.map(|applied| applied.index),
        };
        match self.leader(status).await?.take_place(request).timeout(JOIN_TIMEOUT).once().await {
            Ok(reply) => Some(Ok(reply)),
            Err(CallError::Method(error)) => Some(Err(error)),
            Err(CallError::Rpc(_)) => None,
        }
    }

    /// Looks for a leader that a quorum follows. Its number may be beyond this node's setting.
    async fn leader(&self, own: &Status) -> Option<KvSizeClient> {
        let mut unasked = VecDeque::from(self.others.clone());
        unasked.extend(own.members.iter().filter(|it| it.id != own.id).map(|it| it.address.clone()));
        unasked.extend(self.node.rejoining().into_iter().flat_map(|home| home.addresses));
        let cluster = match self.node.decision() {
            Decision::Join(join) => {
                unasked.extend(join.home.addresses);
                join.home.cluster
            }
            _ => own.cluster?,
        };

        let mut asked = BTreeSet::new();
        while let Some(address) = unasked.pop_front() {
            if !asked.insert(address.clone()) {
                continue;
            }
            let Some(socket) = self.resolver.resolve(&address) else { continue };
            let remote = self.peer.remote(socket);
            match KvNodeClient::new(remote.clone()).status().timeout(STATUS_TIMEOUT).once().await {
                Ok(status) if status.cluster != Some(cluster) => {}
                Ok(status) if status.role == Role::Leader && status.ready => {
                    return Some(KvSizeClient::new(remote));
                }
                Ok(status) => {
                    if let Some(leader) = status.leader {
                        unasked.push_front(leader.address);
                    }
                }
                Err(_) => self.resolver.unanswered(&address, socket),
            }
        }
        None
    }

    /// Returns the reason why the node has no vote, unless it passes by itself.
    fn problem(&self, answer: Result<JoinReply, ChangeError>) -> Option<String> {
        let number = self.config.number;
        Some(match answer {
            Ok(JoinReply::Member) | Err(ChangeError::Refused(KvError::Busy { .. })) => return None,
            Ok(JoinReply::BeyondSize { size }) => format!(
                "it has the number {number}, and the cluster has the size {size}. It waits for `kv-client member resize`"
            ),
            Ok(JoinReply::Removed) => {
                "it was removed. It returns after the next `kv-client member resize`, or with an empty directory"
                    .to_owned()
            }
            Ok(JoinReply::Lost { id }) => {
                format!("its data is lost, and `replace_lost` is off. Type `kv-client member replace {id}`")
            }
            Ok(JoinReply::Taken { id }) => format!("node {id} has the number {number}, with other data"),
            Ok(JoinReply::Foreign) => {
                "its data belongs to another cluster. Start it with an empty directory".to_owned()
            }
            Err(error) => format!("{error}. It goes on asking"),
        })
    }
}

/// Returns whether the node may lack its vote. A removed node is not told so: it only hears no leader any more.
fn needs_join(status: &Status) -> bool {
    let votes = status.members.iter().any(|member| member.voter && member.id == status.id);
    match status.phase {
        Phase::Running | Phase::OldCopy { .. } => !votes || status.leader.is_none(),
        // A node with data passes through these phases, too, before it knows what it has applied.
        Phase::Forming { .. } | Phase::Joining | Phase::Replaced { .. } => status.cluster.is_none(),
        Phase::Draining | Phase::Stopped(_) => false,
    }
}

/// Time between two requests.
const PAUSE: Duration = Duration::from_secs(1);
/// Timeout for the status of another node.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of one request, for which it keeps a resize waiting. A longer transfer of the state continues with the next.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
