//! Contact with the other members after a start. It shows whether this node's data belongs to their cluster,
//! whether the data is the newest, and at which addresses the members answer.

use std::sync::Arc;
use std::time::Duration;

use rpc_core::rpc::Ctx;
use rpc_core::runtime::Instant;
use tokio::sync::mpsc;

use super::introduction::MEET_TIMEOUT;
use super::{Lifecycle, Running};
use crate::consensus::formation::Introduction;
use crate::consensus::old_copy::Standing;
use crate::network::messages::{Denied, Header};
use crate::status::{Phase, StopReason};

impl Lifecycle {
    /// Starts Raft once another member of the same cluster has answered or introduced itself, or after
    /// [`RECOGNITION`] without either. In the second case, there is no quorum that could be kept waiting. If
    /// a majority of the listed members belongs to another cluster, this data is in the wrong place and must
    /// not be served there.
    pub(super) async fn recognize(self: Arc<Self>, own: u128) {
        let others = self.config.members.iter().filter(|(id, _)| *id != self.config.id);
        let (sender, mut answers) = mpsc::channel(self.config.members.len().max(1));
        let deadline = self.runtime.now() + RECOGNITION;
        for (id, address) in others.cloned() {
            let (life, sender) = (Arc::clone(&self), sender.clone());
            self.runtime.spawn("ask for the cluster", async move {
                let answer = life.meet_at(&address, deadline).await;
                // The receiver is dropped once a member of the same cluster has answered.
                let _ = sender.send((id, answer.and_then(|other| other.cluster))).await;
            });
        }
        drop(sender);
        let mut foreign = Vec::new();
        while let Some((id, cluster)) = answers.recv().await {
            match cluster {
                Some(cluster) if cluster == own => {
                    foreign.clear();
                    break;
                }
                Some(cluster) => foreign.push((id, cluster)),
                None => {}
            }
        }
        if let Some((_, cluster)) = foreign.first()
            && foreign.len() > self.config.members.len() / 2
            && foreign.iter().all(|(_, other)| other == cluster)
            && self.running().is_none()
        {
            let mut members: Vec<u64> = foreign.iter().map(|(id, _)| *id).collect();
            members.sort_unstable();
            self.set_phase(Phase::Stopped(StopReason::Foreign(format!(
                "this data belongs to cluster {own:032x}, but the listed members {members:?} to cluster \
                 {cluster:032x}: start with the data that belongs here, or with an empty folder"
            ))));
            return;
        }
        self.resume();
    }

    /// Starts Raft on a node that already has a cluster.
    fn resume(self: &Arc<Self>) {
        self.lock().is_stranger = false;
        self.change_identity(|_| true);
    }

    /// Introduces this node to the node at `address`, and processes the answer.
    pub(crate) async fn meet_at(self: &Arc<Self>, address: &str, deadline: Instant) -> Option<Introduction> {
        let network = self.network.get()?;
        let other = network.hello(address, &self.introduction(None), deadline).await.ok()?;
        let own = self.identity();
        let is_same = other.cluster.is_none() || own.cluster == other.cluster;
        if own.cluster.is_some() && is_same && own.incarnation != other.name.incarnation {
            // The membership is not known before Raft runs. An address found earlier is compared with it
            // later.
            let written = self.written_address(other.name.incarnation);
            if written.is_none_or(|written| written != address) {
                network.addresses.seen_at(other.name.incarnation, address.to_owned());
            }
        }
        self.hear_answer(other.clone());
        Some(other)
    }

    /// Exchanges introductions with the sender of a message, before the first message of its process is
    /// accepted. Either node may have an older copy of its data without knowing it.
    pub(crate) async fn acquaint(
        self: &Arc<Self>,
        running: &Running,
        header: &Header,
        ctx: &Ctx,
    ) -> Result<(), Denied> {
        let (from, process) = (header.from.incarnation, ctx.client_id);
        if self.contacts.lock().met.get(&from) == Some(&process) {
            return Ok(());
        }
        let own = self.introduction(None);
        let deadline = ctx.deadline.min(self.runtime.now() + MEET_TIMEOUT);
        let answer = running.network.hello_back(&ctx.caller, &own, deadline).await;
        let other = answer.map_err(|_| Denied::NotRunning)?;
        if other.name.incarnation != from || other.cluster != Some(running.cluster) {
            return Err(Denied::NotRunning);
        }
        let is_older = other.progress.is_some_and(|progress| progress.last < own.memory.of(from));
        self.hear_answer(other);
        self.contacts.meet(from, process);
        if is_older {
            // The sender has just learned this, and contacts the other members before it sends more.
            return Err(Denied::NotRunning);
        }
        self.check(running, header)
    }

    /// Processes the answer of a node to which this one introduced itself.
    fn hear_answer(self: &Arc<Self>, other: Introduction) {
        let (cluster, incarnation) = (other.cluster, other.name.incarnation);
        let standing = other.progress.zip(other.voters.clone());
        self.hear(other);
        if cluster.is_some()
            && cluster == self.identity().cluster
            // A member of an earlier version does not send these fields, so this node continues to ask.
            && let Some((progress, voters)) = standing
            && let Standing::Asking(answers) = &mut self.contacts.lock().standing
        {
            answers.add(incarnation, progress, voters);
        }
    }

    /// Processes what another member of the same cluster knows about the members, including this node.
    pub(super) fn hear_member(self: &Arc<Self>, other: &Introduction) {
        let own = self.identity().incarnation;
        self.find_member(other);
        let name = self.identity().name();
        if let Some(successor) =
            other.knows_you.filter(|known| known.id > name.id && known.incarnation != own)
        {
            self.set_phase(Phase::Stopped(StopReason::Foreign(format!(
                "this data is that of node {}, which was replaced by node {}: start with the data of that node, or with an \
                 empty folder",
                name.id, successor.id
            ))));
            return;
        }
        let progress = self.progress();
        let is_older_copy = self.contacts.hear(other, progress.last);
        if self.running().is_none() {
            // After a power failure of all nodes, the others may vote once this one answers as a member.
            self.resume();
        }
        if !is_older_copy {
            return;
        }
        self.guard.restore();
        tracing::warn!(
            log_end = progress.last.index(),
            remembered = other.memory.of(own).index(),
            "this data is an older copy: this node acknowledged entries that it does not hold. It takes no \
             full part until it holds them again"
        );
        self.runtime.spawn("catch up", Arc::clone(self).catch_up());
    }

    /// Looks for a member at the address in its introduction, or at the one in this node's configuration, if
    /// it is not known to be there.
    pub(super) fn find_member(self: &Arc<Self>, other: &Introduction) {
        let (own, incarnation) = (self.identity().incarnation, other.name.incarnation);
        let Some(network) = self.network.get().filter(|_| incarnation != own) else { return };
        if let Some(address) = &other.seen_at {
            network.addresses.seen_only_at(own, address.clone());
        }
        let Some(written) = self.written_address(incarnation) else { return };
        let known = network.addresses.moved(incarnation);
        let named = other.address.as_ref().filter(|named| *named != known.as_ref().unwrap_or(&written));
        let listed = self.config.members.iter().find(|(id, _)| *id == other.configured);
        let listed =
            listed.map(|(_, address)| address).filter(|listed| known.is_none() && **listed != written);
        let Some(address) = named.or(listed).cloned() else { return };
        let (life, deadline) = (Arc::clone(self), self.runtime.now() + MEET_TIMEOUT);
        self.runtime.spawn("find a member", async move { life.meet_at(&address, deadline).await });
    }

    /// Returns the address of a member in the replicated membership.
    fn written_address(&self, incarnation: u128) -> Option<String> {
        let membership = self.host.membership();
        let mut members = membership.nodes();
        let member = members.find(|(_, member)| member.incarnation == incarnation);
        member.map(|(_, member)| member.address.clone())
    }
}

/// Time that a member waits at its start for another member of its cluster.
const RECOGNITION: Duration = Duration::from_millis(500);
