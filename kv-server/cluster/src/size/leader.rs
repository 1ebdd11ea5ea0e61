//! Requests about the size of the cluster, on its leader. [`crate::size`] describes the whole.

use std::time::Duration;

use kv_client_protocol::api::{
    CLUSTER_SIZE_MAX, ChangeError, JoinReply, JoinRequest, KvError, KvNodeClient, MemberChange, Resized,
};
use kv_server_node::replica::refusal;
use kv_server_node::service::Running;
use raft_node::outcome::Consistency;
use raft_node::status::{MemberStatus, Role};
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::Mutex;

use crate::size::Pattern;
use crate::size::plan::{self, Admission, Resize, View};

/// State of the service for the size.
pub(crate) struct Sizing {
    /// `None` if the node's settings list the members.
    pattern: Option<Pattern>,
    /// Locked from a decision until its changes are made, so that no node is added behind a resize.
    turn: Mutex<()>,
}

impl Sizing {
    pub(crate) fn new(pattern: Option<Pattern>) -> Self {
        Self { pattern, turn: Mutex::new(()) }
    }
}

/// One request on the leader.
pub(crate) struct Leader<'a> {
    sizing: &'a Sizing,
    runtime: &'a Runtime,
    running: &'a Running,
    pattern: &'a Pattern,
    deadline: Instant,
}

impl<'a> Leader<'a> {
    pub(crate) fn of(
        sizing: &'a Sizing,
        runtime: &'a Runtime,
        running: &'a Running,
        deadline: Instant,
    ) -> Result<Self, KvError> {
        if running.node.status().role != Role::Leader {
            return Err(KvError::NotLeader { leader: running.other_leader() });
        }
        let pattern = sizing.pattern.as_ref().ok_or_else(|| KvError::Denied {
            reason: "the leader was not started with --size and a pattern in --members".to_owned(),
        })?;
        Ok(Self { sizing, runtime, running, pattern, deadline })
    }

    pub(crate) async fn admit(&self, request: &JoinRequest) -> Result<JoinReply, ChangeError> {
        // Nodes do not queue here, so a resize waits for one of them at most.
        let Ok(_turn) = self.sizing.turn.try_lock() else {
            return Err(KvError::Busy { retry_after_ms: refusal::RETRY_AFTER_MS }.into());
        };
        self.catch_up().await?;
        let address = self.pattern.address(request.number);
        let change = match plan::admission(&self.view(), request) {
            Admission::Answer(reply) => return Ok(reply),
            Admission::Add => MemberChange::Add { address: address.clone() },
            Admission::Replace(old) => MemberChange::Replace { old, address: Some(address.clone()) },
        };
        // For a while, a name may lead to an IP address that another node has by now.
        if self.incarnation_at(&address).await != Some(request.incarnation) {
            return Err(ChangeError::Unreachable { address });
        }
        let id = self.change(change).await?;
        tracing::info!(number = request.number, id, "a node has taken its place");
        Ok(JoinReply::Member)
    }

    pub(crate) async fn resize(&self, size: u64) -> Result<Resized, ChangeError> {
        if !(1..=CLUSTER_SIZE_MAX).contains(&size) {
            let reason = format!("the size must be from 1 to {CLUSTER_SIZE_MAX}");
            return Err(KvError::Denied { reason }.into());
        }
        let turn = self.runtime.timeout_at(self.deadline, self.sizing.turn.lock()).await;
        let _turn = turn.map_err(|_| KvError::Busy { retry_after_ms: refusal::RETRY_AFTER_MS })?;
        self.catch_up().await?;
        let surplus = match self.plan(size).await {
            Resize::Remove(surplus) => surplus,
            Resize::HandOver(id) => {
                self.change(MemberChange::Lead { id: Some(id) }).await?;
                return Err(KvError::NotLeader { leader: self.running.other_leader() }.into());
            }
            Resize::QuorumAtRisk { alive, needed } => {
                return Err(ChangeError::QuorumAtRisk { alive, needed });
            }
            Resize::Unnumbered(id) => {
                let reason = format!("node {id} votes, but its address does not match {}", self.pattern);
                return Err(KvError::Denied { reason }.into());
            }
        };
        // The size is stored first, so that no removed node can return.
        if !self.running.node.order_size(size, self.deadline).await {
            return Err(ChangeError::Unfinished { step: "storing the size".to_owned() });
        }
        let mut removed = Vec::new();
        for member in surplus {
            // No error may claim from here on that nothing has changed.
            self.change(MemberChange::Remove { id: member.id }).await.map_err(|error| {
                ChangeError::Unfinished { step: format!("removing number {}: {error}", member.number) }
            })?;
            tracing::info!(number = member.number, id = member.id, size, "a member is removed");
            removed.push(member.number);
        }
        Ok(Resized { removed, missing: plan::missing(&self.view(), size) })
    }

    /// Returns the steps to `size`. Waits a moment for silent voters, since a new leader has not heard from all yet.
    async fn plan(&self, size: u64) -> Resize {
        let runtime = self.runtime;
        let deadline = self.deadline.min(runtime.now() + SILENCE_MAX);
        loop {
            let plan = plan::resize(&self.view(), size);
            if !matches!(plan, Resize::QuorumAtRisk { .. }) || runtime.now() >= deadline {
                return plan;
            }
            runtime.sleep(LOOK_INTERVAL).await;
        }
    }

    /// Waits until this node has applied all that earlier leaders committed, and checks that it still leads.
    async fn catch_up(&self) -> Result<(), KvError> {
        let node = &self.running.node;
        let read = node.read(Consistency::Linearizable, self.deadline, |_| Ok(())).await;
        read.map_err(|error| refusal::of_read(error, node))?;
        Self::of(self.sizing, self.runtime, self.running, self.deadline).map(drop)
    }

    async fn change(&self, change: MemberChange) -> Result<u64, ChangeError> {
        let node = &self.running.node;
        let changed = node.change_here(change, self.deadline).await;
        changed.map_err(|error| error.with_refusal(|refused| refusal::of(refused, node)))
    }

    /// Returns the incarnation of the node that answers at `address`.
    async fn incarnation_at(&self, address: &str) -> Option<u128> {
        let runtime = self.runtime;
        let deadline = self.deadline.min(runtime.now() + SILENCE_MAX);
        while runtime.now() < deadline {
            if let Some(socket) = self.running.node.address_of(address) {
                let status =
                    KvNodeClient::new(self.running.peer.remote(socket)).status().deadline(deadline).await;
                return status.ok().map(|status| status.incarnation);
            }
            runtime.sleep(LOOK_INTERVAL).await;
        }
        None
    }

    pub(crate) fn view(&self) -> View {
        let status = self.running.node.status();
        let roster = self.running.node.roster();
        let member = |member: &MemberStatus| {
            let listed = roster.of_node(member.id);
            // A node that is still replacing a read replica is not that replica yet.
            let is_replica =
                !member.voter && listed.is_some_and(|it| it.learner && it.node == Some(member.id));
            // A member may have joined under another address, before the nodes had the pattern. The number of a read
            // replica outside the pattern means nothing here.
            let configured = listed.filter(|it| !it.learner).and_then(|it| it.number);
            plan::Member {
                id: member.id,
                incarnation: member.incarnation,
                number: self.pattern.number(&member.address).or(configured),
                is_voter: member.voter,
                is_replica,
                answers: member.id == status.id || member.ack_age.is_some_and(|age| age < SILENCE_MAX),
            }
        };
        View {
            cluster: status.cluster,
            leader: status.id,
            size: self.running.node.cluster_size(),
            members: status.members.iter().map(member).collect(),
        }
    }
}

/// Time without an answer after which a member counts as silent.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// Time between two checks while the leader waits for an answer or a name.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
