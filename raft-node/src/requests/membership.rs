//! Changes of the membership and of the leader.

mod registered;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{ChangeMembers, ServerState};
use raft_types::{Learner, MemberChange};
use rpc_core::endpoint::Lane;
use rpc_core::rpc::retry::Attempts;
use rpc_core::runtime::{Instant, Runtime};

use crate::config::CONFIGURED_ID_MAX;
use crate::lifecycle::{Lifecycle, Running};
use crate::network::messages::{ReadIndex, Shortage};
use crate::network::transfers::STALL_MAX;
use crate::network::{Target, deposed, method};
use crate::outcome::{ChangeError, NodeRefusal};
use crate::requests::leader::{ROUTE_BACKOFF, Route, answer_by, await_leader, refusal};
use crate::requests::learners::learners_here;
use crate::requests::proposals::Proposals;
use crate::requests::read_index;
use crate::requests::space::{MemberDisk, disks_of};
use crate::state::registry::Registration;
use crate::storage::identity::NodeName;
use crate::storage::log::LogStore;
use crate::types::{Member, TypeConfig};

type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

/// Makes a change on the leader, which may be another node. If there is no leader, or the leader stops before
/// it has answered, waits for the next one.
pub(crate) async fn change(
    lifecycle: &Arc<Lifecycle>,
    proposals: &Proposals,
    change: MemberChange,
    deadline: Instant,
) -> Result<u64, ChangeError> {
    let deadline = answer_by(lifecycle.runtime.now(), deadline);
    let before = address_before(lifecycle, &change);
    let mut attempts = Attempts::new(deadline, ROUTE_BACKOFF);
    let (mut unfinished, mut is_repeated) = (None, false);
    // Leader that has asked a successor to take over, without a result so far.
    let mut transferring = None;
    loop {
        let asked = lifecycle.running().and_then(|running| running.roles.current().current_leader);
        let answer = match proposals.route().map_err(ChangeError::Refused)? {
            Route::Here(_) => change_here(lifecycle, change.clone(), deadline).await,
            Route::There(running, leader) => {
                let call = running.network.call(&leader, method::CHANGE, Lane::Normal, deadline, &change);
                unless_deposed(lifecycle, running, &leader, call).await.unwrap_or_else(Err)
            }
            Route::Nowhere(refusal) => Err(ChangeError::Refused(refusal)),
        };
        let error = match answer {
            Err(error @ ChangeError::Unfinished { .. }) => {
                unfinished = Some(error.clone());
                if matches!(change, MemberChange::Lead { .. }) {
                    transferring = asked;
                }
                error
            }
            // The successor is silent while it syncs its vote. It may still take over, unless another node has.
            Err(error @ ChangeError::Unreachable { .. }) if asked.is_some() && asked == transferring => error,
            Err(
                error @ ChangeError::Refused(
                    NodeRefusal::NotLeader { .. } | NodeRefusal::LeaseExpired | NodeRefusal::NotMember,
                ),
            ) => error,
            // An earlier attempt made the change, but its answer was lost.
            Err(error @ ChangeError::UnknownMember { .. }) if is_repeated => {
                return made_before(lifecycle, &change, before, deadline).await.ok_or(error);
            }
            answer => return answer,
        };
        if !attempts.has_time(lifecycle.runtime.now()) {
            return Err(unfinished.unwrap_or(error));
        }
        is_repeated = true;
        await_leader(lifecycle, &mut attempts, deadline).await;
    }
}

/// Waits for a `call` that asks `leader` for a change. Many changes end with another leader, so this gives up if another node is
/// the leader and no answer follows soon.
pub(super) async fn unless_deposed<T>(
    lifecycle: &Lifecycle,
    running: &Running,
    leader: &Target,
    call: impl Future<Output = Result<T, impl ToString>>,
) -> Result<T, ChangeError> {
    let replaced = async {
        deposed(running.roles.clone(), leader.name.id).await;
        lifecycle.runtime.sleep(running.network.answer_timeout()).await;
    };
    let error = tokio::select! {
        biased;
        answer = call => match answer {
            Ok(answer) => return Ok(answer),
            Err(error) => error.to_string(),
        },
        () = replaced => "another node leads now".to_owned(),
    };
    Err(ChangeError::Unfinished { step: format!("asking the leader: {error}") })
}

/// Returns the address of the member that `change` removes, if this node knows the member.
fn address_before(lifecycle: &Lifecycle, change: &MemberChange) -> Option<String> {
    lifecycle.running()?.member(removed_by(change)?).map(|member| member.address)
}

/// Returns the id of the member that `change` removes.
fn removed_by(change: &MemberChange) -> Option<u64> {
    match change {
        MemberChange::Replace { old: id, .. } | MemberChange::Remove { id } => Some(*id),
        MemberChange::Add { .. } | MemberChange::Lead { .. } => None,
    }
}

/// Returns the result of an earlier attempt that removed a member. `before` is the address of that member.
async fn made_before(
    lifecycle: &Lifecycle,
    change: &MemberChange,
    before: Option<String>,
    deadline: Instant,
) -> Option<u64> {
    let before = before?;
    match change {
        MemberChange::Remove { id } => Some(*id),
        MemberChange::Replace { old, address } => {
            // The leader knows the new membership slightly earlier than this node.
            let mut metrics = lifecycle.running()?.metrics.clone();
            let is_gone = metrics.wait_until(|metrics| metrics.membership_config.get_node(old).is_none());
            let metrics = lifecycle.runtime.timeout_at(deadline, is_gone).await.ok()?.ok()?;
            let address = address.as_ref().unwrap_or(&before);
            let mut members = metrics.membership_config.nodes();
            members.find(|(_, member)| member.address == *address).map(|(id, _)| *id)
        }
        MemberChange::Add { .. } | MemberChange::Lead { .. } => None,
    }
}

/// Makes a change if this node is the leader.
pub(crate) async fn change_here(
    lifecycle: &Arc<Lifecycle>,
    change: MemberChange,
    deadline: Instant,
) -> Result<u64, ChangeError> {
    let Some(running) = lifecycle.running() else { return Err(ChangeError::Refused(NodeRefusal::NotMember)) };
    if !lifecycle.has_serving_level() {
        return Err(ChangeError::Refused(NodeRefusal::NotLeader { leader: None }));
    }
    let deadline = answer_by(lifecycle.runtime.now(), deadline);
    let waiting = lifecycle.runtime.timeout_at(deadline, lifecycle.changed.lock());
    let Ok(mut changed) = waiting.await else {
        return Err(ChangeError::Unfinished { step: "waiting for another change".to_owned() });
    };
    let work = Work { lifecycle: Arc::clone(lifecycle), running: running.clone() };
    let removed = removed_by(&change);
    if let Some((before, answer)) = &*changed
        && *before == change
    {
        // The request was repeated, or arrived twice. Under another leader, the removed node may have been added again
        // with its data.
        work.confirm_leadership(deadline).await?;
        if removed.is_some_and(|id| running.member(id).is_none()) {
            return Ok(*answer);
        }
    }
    let answer = work.run(&change, deadline).await?;
    *changed = removed.map(|_| (change, answer));
    Ok(answer)
}

/// One change, on the leader.
pub(crate) struct Work {
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) running: Running,
}

impl Work {
    /// Begins a change. Fails if this node is not the leader.
    pub(crate) fn of_leader(lifecycle: &Arc<Lifecycle>) -> Result<Self, ChangeError> {
        match lifecycle.running() {
            Some(running) if running.leads() && lifecycle.has_serving_level() => {
                Ok(Self { lifecycle: Arc::clone(lifecycle), running: running.clone() })
            }
            Some(_) => Err(ChangeError::Refused(NodeRefusal::NotLeader { leader: None })),
            None => Err(ChangeError::Refused(NodeRefusal::NotMember)),
        }
    }

    async fn run(&self, change: &MemberChange, deadline: Instant) -> Result<u64, ChangeError> {
        if !self.running.leads() {
            return Err(ChangeError::Refused(NodeRefusal::NotLeader { leader: None }));
        }
        if matches!(change, MemberChange::Lead { .. }) {
            // The other changes commit an entry. A move to this node itself would involve no other one.
            self.confirm_leadership(deadline).await?;
        }

        let mut step = "contacting the new member";
        let changed = self.steps(change, deadline, &mut step);
        match self.lifecycle.runtime.timeout_at(deadline, changed).await {
            Ok(changed) => changed,
            Err(_) => Err(ChangeError::Unfinished { step: step.to_owned() }),
        }
    }

    async fn steps(
        &self,
        change: &MemberChange,
        deadline: Instant,
        step: &mut &'static str,
    ) -> Result<u64, ChangeError> {
        if !matches!(change, MemberChange::Lead { .. }) {
            *step = "finishing an earlier change";
            settle(&self.running).await.map_err(refused)?;
            *step = "contacting the new member";
        }
        match change {
            MemberChange::Replace { old, address } => {
                let member = self.known(*old).await?;
                let address = address.clone().unwrap_or_else(|| member.address.clone());
                let newcomer = self.meet(Some((*old, &member)), &address, deadline).await?;
                self.take_in(newcomer, address, Some(*old), deadline, step).await
            }
            MemberChange::Add { address } => {
                let newcomer = self.meet(None, address, deadline).await?;
                let id = self.take_in(newcomer, address.clone(), None, deadline, step).await?;
                // Success means that the node votes, and only a promotion gives a registered learner its vote.
                if self.registration_of(id).is_some_and(|member| member.learner) {
                    return Err(ChangeError::AlreadyMember { id });
                }
                Ok(id)
            }
            MemberChange::Remove { id } => {
                *step = "removing the member";
                self.remove(*id, deadline).await
            }
            MemberChange::Lead { id } => self.lead(*id, deadline).await,
        }
    }

    /// Adds a new member: assigns an id, sends the log, and then gives it a vote unless it is registered as a
    /// learner. Removes `old`, if given.
    async fn take_in(
        &self,
        newcomer: Newcomer,
        address: String,
        old: Option<u64>,
        deadline: Instant,
        step: &mut &'static str,
    ) -> Result<u64, ChangeError> {
        self.await_quorum(&old.into_iter().collect(), &self.voters(), None).await?;
        let (new, gone) = self.add_learner(newcomer, address, old, deadline, step).await?;
        let id = new.name.id;

        *step = "sending the state to the new member";
        self.caught_up(&new).await?;
        if self.registration_of(id).is_some_and(|member| member.learner) {
            return Ok(id);
        }

        *step = "giving the new member its vote";
        let mut voters: BTreeSet<u64> = self.voters().difference(&gone).copied().collect();
        voters.insert(id);
        self.await_quorum(&gone, &voters, Some(id)).await?;
        self.commit(self.running.raft.change_membership(voters, false)).await?;
        Ok(id)
    }

    /// Adds a node without a vote. Returns it, and the nodes whose place it takes: `old`, and any at its address.
    async fn add_learner(
        &self,
        newcomer: Newcomer,
        address: String,
        old: Option<u64>,
        deadline: Instant,
        step: &mut &'static str,
    ) -> Result<(Target, BTreeSet<u64>), ChangeError> {
        *step = "giving the new member its id";
        let number = newcomer.number;
        let new = self.assign(newcomer, address, old, deadline).await?;
        let id = new.name.id;

        // Earlier members at this address no longer exist. The leader would continue to call them.
        let mut gone = self.members_at(&new.address);
        gone.extend(old);
        gone.remove(&id);
        self.register_successor(&new, number, old, &gone, deadline).await?;
        let voters = self.voters();
        let learners: BTreeSet<u64> = gone.difference(&voters).copied().collect();
        if !learners.is_empty() {
            *step = "removing earlier learners at its address";
            let removed = ChangeMembers::RemoveNodes(learners);
            self.commit(self.running.raft.change_membership(removed, false)).await?;
        }

        *step = "adding the new member as a learner";
        let member = Member { incarnation: new.name.incarnation, address: new.address.clone() };
        if self.running.member(id).as_ref() == Some(&member) {
            // An earlier attempt got this far. Adding the member again would restart the snapshot transfer in
            // progress. The blank entry commits the entries of that attempt.
            self.commit(self.running.raft.write_blank()).await?;
        } else {
            self.commit(self.running.raft.add_learner(id, member, false)).await?;
        }
        self.register_node(&new, number, deadline).await?;
        Ok((new, gone))
    }

    /// Commits an empty entry, and returns its index. All earlier entries are applied then.
    pub(crate) async fn commit_blank(&self) -> Result<u64, ChangeError> {
        Ok(self.commit(self.running.raft.write_blank()).await?.log_id.index)
    }

    /// Waits until a quorum has confirmed this leader. One that is cut off does not know what its successor has changed.
    async fn confirm_leadership(&self, deadline: Instant) -> Result<(), ChangeError> {
        match read_index::attempt(&self.lifecycle, deadline).await {
            ReadIndex::At(_) if self.running.leads() => Ok(()),
            ReadIndex::At(_) => Err(ChangeError::Refused(NodeRefusal::NotLeader { leader: None })),
            ReadIndex::Refused(refusal) => Err(ChangeError::Refused(refusal)),
        }
    }

    /// Waits until openraft has committed an entry.
    async fn commit(
        &self,
        entry: impl Future<Output = Result<ClientWriteResponse<TypeConfig>, WriteError>>,
    ) -> Result<ClientWriteResponse<TypeConfig>, ChangeError> {
        // openraft refuses to change the members until this leader has committed an entry.
        let has_committed = {
            let metrics = self.running.metrics.borrow_watched();
            metrics.last_applied.is_some_and(|id| id.leader_id == metrics.vote.leader_id)
        };
        if !has_committed {
            self.running.call(self.running.raft.write_blank()).await.map_err(refused)?;
        }

        self.running.call(entry).await.map_err(refused)
    }

    async fn remove(&self, id: u64, deadline: Instant) -> Result<u64, ChangeError> {
        self.known(id).await?;
        let mut voters = self.voters();
        if voters.remove(&id) {
            // The removed member takes part in the change if it can, but its vote is not needed afterwards.
            self.await_quorum(&BTreeSet::new(), &voters, None).await?;
            if id == self.running.name.id {
                // The next leader removes this one. Without a transfer, writes would wait for an election.
                let deadline = deadline.min(transfer_deadline(&self.running));
                if transfer_leadership(&self.running, None, deadline).await.is_ok() {
                    return Err(ChangeError::Refused(NodeRefusal::NotLeader { leader: None }));
                }
            }
            self.forget_successor(id, deadline).await?;
            self.commit(self.running.raft.change_membership(voters, false)).await?;
        } else {
            self.forget_successor(id, deadline).await?;
            let learner = ChangeMembers::RemoveNodes(BTreeSet::from([id]));
            self.commit(self.running.raft.change_membership(learner, false)).await?;
        }
        Ok(id)
    }

    async fn lead(&self, id: Option<u64>, deadline: Instant) -> Result<u64, ChangeError> {
        let timers = &self.lifecycle.config.timers;
        if let Some(id) = id {
            let member = self.known(id).await?;
            // A new leader has not heard from every member yet.
            let answer_timeout = self.running.network.answer_timeout();
            let patience = self.lifecycle.runtime.now() + answer_timeout;
            while !acknowledging(&self.running, timers.election_max).contains(&id) {
                if self.lifecycle.runtime.now() >= patience {
                    return Err(ChangeError::Unreachable { address: member.address });
                }
                self.lifecycle.runtime.sleep(timers.heartbeat).await;
            }
            if !self.voters().contains(&id) {
                return Err(ChangeError::Unreachable { address: member.address });
            }
            let disks = disks_of(&self.running, [id], deadline.min(patience + answer_timeout)).await;
            if let Some(MemberDisk::Full(Shortage { free, reserve })) = disks.get(&id).copied()
                && self.lifecycle.space.shortage().is_none()
            {
                // It would let another member lead at once.
                return Err(ChangeError::Refused(NodeRefusal::DiskFull { free, reserve }));
            }
        }
        let deadline = deadline.min(transfer_deadline(&self.running));
        let led = transfer_leadership(&self.running, id, deadline).await;
        let leader = led.map_err(|refusal| match refusal {
            NodeRefusal::Deadline => {
                ChangeError::Unfinished { step: "waiting for the new leader".to_owned() }
            }
            refusal => ChangeError::Refused(refusal),
        })?;
        match id {
            Some(id) if id != leader => {
                Err(ChangeError::Unfinished { step: format!("node {leader} took the lead instead") })
            }
            _ => Ok(leader),
        }
    }

    /// Asks the node at `address` whether it can become a member, as the replacement for `old` if given.
    async fn meet(
        &self,
        old: Option<(u64, &Member)>,
        address: &str,
        deadline: Instant,
    ) -> Result<Newcomer, ChangeError> {
        let introduction = self.lifecycle.introduction(None);
        let Ok(other) = self.running.network.hello_newcomer(address, &introduction, deadline).await else {
            // An earlier attempt may have got further, and the state transfer may delay the answer.
            return Err(if self.is_learning_at(address) {
                let step = "sending the state to the new member, which did not answer in time".to_owned();
                ChangeError::Unfinished { step }
            } else {
                ChangeError::Unreachable { address: address.to_owned() }
            });
        };
        // An outdated name may lead to the node of another member, which would then be stored under it.
        if let Some(own) = other.address.as_deref().filter(|own| *own != address) {
            let is_listed = other.info.listed.iter().any(|it| it == address);
            let is_seated = self.members_at(own).iter().any(|id| Some(*id) != old.map(|(id, _)| id));
            if is_listed || is_seated && other.cluster.is_none() {
                return Err(ChangeError::Unreachable { address: address.to_owned() });
            }
        }
        if let Some((id, old)) = old {
            let acknowledging = acknowledging(&self.running, self.lifecycle.config.timers.election_max);
            let moved = address != old.address;
            if other.name.incarnation == old.incarnation || (moved && acknowledging.contains(&id)) {
                return Err(ChangeError::StillAlive { id });
            }
        }
        let newcomer =
            Newcomer { name: other.name, is_named: other.cluster.is_some(), number: other.configured };
        let Some(cluster) = other.cluster else {
            let metrics = self.running.metrics.borrow_watched();
            let mut members = metrics.membership_config.nodes();
            return match members.find(|(_, member)| member.address == address) {
                Some((id, _)) if old.is_none() => Err(ChangeError::AlreadyMember { id: *id }),
                _ => Ok(newcomer),
            };
        };
        let known = self.running.member(other.name.id);
        // An earlier attempt got this far. If the node already has a vote, only an addition can be repeated,
        // not a replacement.
        let half_done = cluster == self.running.cluster
            && known.is_none_or(|known| known.incarnation == other.name.incarnation)
            && (old.is_none() || !self.voters().contains(&other.name.id));
        if half_done { Ok(newcomer) } else { Err(ChangeError::NotEmpty { address: address.to_owned() }) }
    }

    /// Ensures that the new member has an id that no other node has ever had.
    async fn assign(
        &self,
        newcomer: Newcomer,
        address: String,
        old: Option<u64>,
        deadline: Instant,
    ) -> Result<Target, ChangeError> {
        // This entry is applied after all earlier ones, so the level is that of the cluster.
        let index = self.commit_blank().await?;
        let Newcomer { name, is_named, number } = newcomer;
        let level = self.lifecycle.engine.level();
        let target = Target { name, address };
        if !self.running.network.level_of(&target, deadline).await.is_some_and(|it| it.reads(level)) {
            let step = format!(
                "the node at {} runs an older version, which cannot read the cluster's data",
                target.address
            );
            return Err(ChangeError::Unfinished { step });
        }
        if is_named && old.is_none() && self.was_replaced(name.id) {
            // Two members would have its id.
            return Err(ChangeError::NotEmpty { address: target.address });
        }
        let awaited = if old.is_none() { self.awaited_at(&target.address) } else { None };
        let id = match &awaited {
            _ if is_named => name.id,
            // Only the first node of a member gets the member's id: it is registered before it learns the id.
            Some(Registration { id, node: None, .. }) => *id,
            // The index of a committed entry is unique in a cluster, and so is the id.
            _ => CONFIGURED_ID_MAX + 1 + index,
        };
        let target = Target { name: NodeName { id, ..target.name }, ..target };
        if let Some(awaited) = awaited {
            self.register_awaited(&awaited, &target, number, deadline).await?;
        }
        if is_named {
            return Ok(target);
        }
        let network = &self.running.network;
        let assigned: Result<(), _> =
            network.call(&target, method::ASSIGN, Lane::Control, deadline, ()).await;
        match assigned {
            Ok(()) => Ok(target),
            Err(_) => Err(ChangeError::Unreachable { address: target.address }),
        }
    }

    /// Waits until enough voters respond for the cluster to keep its quorum, for two election timeouts at
    /// most. This requires a majority of the current voters, and of those `after` the change. The members in
    /// `lost` do not count, and `newcomer` counts as responding.
    async fn await_quorum(
        &self,
        lost: &BTreeSet<u64>,
        after: &BTreeSet<u64>,
        newcomer: Option<u64>,
    ) -> Result<(), ChangeError> {
        let age = self.lifecycle.config.timers.election_max * 2;
        let patience = self.lifecycle.runtime.now() + age + self.running.network.round_trips(1);
        loop {
            let mut alive = acknowledging(&self.running, age);
            alive.extend(newcomer);
            let alive: BTreeSet<u64> = alive.difference(lost).copied().collect();
            let voters = self.voters();
            let risk = [&voters, after].into_iter().find_map(|voters| {
                let alive: Vec<u64> = voters.intersection(&alive).copied().collect();
                let needed = voters.len() / 2 + 1;
                (alive.len() < needed).then_some(ChangeError::QuorumAtRisk { alive, needed })
            });
            let Some(risk) = risk else { return Ok(()) };
            if !self.running.leads() {
                // Only a leader is acknowledged, so its successor must judge this.
                return Err(ChangeError::Refused(NodeRefusal::NotLeader { leader: None }));
            }
            if self.lifecycle.runtime.now() >= patience {
                return Err(risk);
            }
            self.lifecycle.runtime.sleep(self.lifecycle.config.timers.heartbeat).await;
        }
    }

    /// Waits until the learner has all but the newest entries. Other changes wait for this one.
    ///
    /// This takes several rounds, as in section 4.2.1 of the Raft thesis. Each round ends when the learner
    /// has reached the end of the log at the start of the round. After a round no longer than an election
    /// timeout, the member is so close to the end that its vote delays no write.
    async fn caught_up(&self, learner: &Target) -> Result<(), ChangeError> {
        for _ in 0..ROUNDS_MAX {
            let begun = self.lifecycle.runtime.now();
            let goal = self.running.metrics.borrow_watched().last_log_index;
            self.reached(learner, goal).await?;
            if self.lifecycle.runtime.now() - begun <= self.running.network.answer_timeout() {
                break;
            }
        }
        Ok(())
    }

    /// Waits until the learner has the log up to `goal` and follows the leader. Fails if it stops making
    /// progress.
    async fn reached(&self, learner: &Target, goal: Option<u64>) -> Result<(), ChangeError> {
        let (id, runtime) = (learner.name.id, &self.lifecycle.runtime);
        let begun = runtime.now();
        let (mut answered_at, mut moved_at, mut before) = (begun, begun, None::<Learner>);
        loop {
            let mut metrics = self.running.metrics.clone();
            let reached = metrics.wait_until(|metrics| {
                let Some(replication) = &metrics.replication else { return true };
                let matched = replication.get(&id).copied().flatten().map(|matched| matched.index);
                // A member that installs a snapshot answers heartbeats only when it has finished.
                let acked = metrics.heartbeat.as_ref().and_then(|all| all.get(&id).copied().flatten());
                matched >= goal && acked.is_some_and(|at| at.into_inner().0 >= begun)
            });
            match runtime.timeout(LOOK_INTERVAL, reached).await {
                Ok(Ok(metrics)) if metrics.state == ServerState::Leader => return Ok(()),
                Ok(_) => return Err(ChangeError::Refused(NodeRefusal::NotLeader { leader: None })),
                Err(_) => {}
            }
            let learners = learners_here(&self.lifecycle, &self.running).await.unwrap_or_default();
            let now = runtime.now();
            if let Some(seen) = learners.into_iter().find(|learner| learner.id == id) {
                if seen.answers {
                    answered_at = now;
                }
                if before.as_ref().is_none_or(|before| is_ahead(&seen, before)) {
                    moved_at = now;
                }
                before = Some(seen);
            }
            if now - answered_at > SILENCE_MAX {
                return Err(ChangeError::Unreachable { address: learner.address.clone() });
            }
            if now - moved_at > STALL_MAX {
                let step = "the new member answers, but gets no further with the state".to_owned();
                return Err(ChangeError::Unfinished { step });
            }
        }
    }

    /// Returns the member `id`. Reports that it does not exist only after a quorum has confirmed this leader.
    async fn known(&self, id: u64) -> Result<Member, ChangeError> {
        if self.running.member(id).is_none() {
            self.commit(self.running.raft.write_blank()).await?;
        }
        self.running.member(id).ok_or(ChangeError::UnknownMember { id })
    }

    /// Returns whether `address` belongs to a member without a vote.
    fn is_learning_at(&self, address: &str) -> bool {
        let members = self.members_at(address);
        members.difference(&self.voters()).next().is_some()
    }

    /// Returns the ids of the members with this address.
    fn members_at(&self, address: &str) -> BTreeSet<u64> {
        let metrics = self.running.metrics.borrow_watched();
        let members = metrics.membership_config.nodes();
        members.filter(|(_, member)| member.address == address).map(|(id, _)| *id).collect()
    }

    /// Returns the voters. During a change, returns the voters after it.
    fn voters(&self) -> BTreeSet<u64> {
        let metrics = self.running.metrics.borrow_watched();
        metrics.membership_config.membership().get_joint_config().last().cloned().unwrap_or_default()
    }
}

/// Returns whether a member has made progress since `before`, in its log or in any step of the snapshot. If a
/// snapshot starts again, its progress is measured from the new beginning.
fn is_ahead(now: &Learner, before: &Learner) -> bool {
    let steps = |of: &Learner| of.snapshot.map_or([0; 3], |it| [it.written, it.received, it.installed]);
    now.matched > before.matched || steps(now).iter().zip(steps(before)).any(|(now, before)| *now > before)
}

/// Completes a change of the voters whose leader stopped between its two steps. Until then, a majority of
/// both the old and the new voters is needed, and removed members are still called.
pub(crate) async fn settle(running: &Running) -> Result<(), WriteError> {
    if is_half_changed(running) {
        // The blank entry commits the entries of an earlier leader.
        running.call(running.raft.write_blank()).await?;
        // This adds no voter. It only commits the new voters.
        running
            .call(running.raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), false))
            .await?;
    }
    Ok(())
}

/// Returns whether a change of the voters is between its two steps.
pub(crate) fn is_half_changed(running: &Running) -> bool {
    running.metrics.borrow_watched().membership_config.membership().get_joint_config().len() > 1
}

/// Node that is about to become a member.
struct Newcomer {
    name: NodeName,
    /// The node has its id already, from an earlier attempt or because it was a member. Otherwise it is empty.
    is_named: bool,
    /// Id in its configuration.
    number: u64,
}

/// Time without an answer after which a new member that receives the state counts as unreachable.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Time between two checks of its progress.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of rounds in which a new member catches up with the log. If there are too many writes for
/// this to suffice, writes wait for the new voter.
const ROUNDS_MAX: u32 = 10;

/// Returns the time until which a transfer of the leadership that starts now may take.
pub(crate) fn transfer_deadline(running: &Running) -> Instant {
    let network = &running.network;
    // One round trip asks for the disks, four elect a successor that has no connections yet, and one is spare.
    network.runtime.now() + network.timers.election_max * 2 + network.round_trips(6)
}

/// Transfers leadership to `to`, or to the responding voter with the longest log among those whose disks have
/// space. Returns the new leader.
///
/// From the first attempt until the next election is won, openraft refuses reads and writes, even if the
/// successor has failed. Therefore the next responding voter is asked if the current one has not taken over
/// within two heartbeats, plus the time that messages to distant members take.
pub(crate) async fn transfer_leadership(
    running: &Running,
    to: Option<u64>,
    deadline: Instant,
) -> Result<u64, NodeRefusal> {
    let (runtime, timers) = (&running.network.runtime, &running.network.timers);
    let own = running.name.id;
    if to == Some(own) {
        return Ok(own);
    }
    let alive = acknowledging(running, timers.election_max);
    let patience = runtime.now() + timers.heartbeat * 2 + running.network.round_trips(1);
    let disks = disks_of(running, alive.iter().copied(), patience.min(deadline)).await;
    let successors = {
        let metrics = running.metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return metrics.current_leader.ok_or(NodeRefusal::NotLeader { leader: None });
        }
        let matched = |id: &u64| metrics.replication.as_ref().and_then(|all| all.get(id).copied().flatten());
        let voters = metrics.membership_config.voter_ids();
        let mut successors: Vec<u64> = voters.filter(|id| *id != own && alive.contains(id)).collect();
        let is_full = |id: &u64| matches!(disks.get(id), Some(MemberDisk::Full(_)));
        successors.sort_by_key(|id| Reverse((to == Some(*id), !is_full(id), matched(id))));
        successors
    };
    let mut roles = running.roles.clone();
    for successor in successors.iter().cycle() {
        // Once a successor has started an election, this node is no longer the leader, and openraft ignores
        // the request.
        runtime.trace(|| format!("transfer leadership to {successor}"));
        running.raft.trigger().transfer_leader(*successor).await.map_err(|_| NodeRefusal::NotMember)?;
        let handed = roles.wait_until(|roles| roles.current_leader.is_some_and(|leader| leader != own));
        let patience = runtime.now() + timers.heartbeat * 2 + running.network.round_trips(3);
        match runtime.timeout_at(patience.min(deadline), handed).await {
            Ok(Ok(roles)) => return roles.current_leader.ok_or(NodeRefusal::NotLeader { leader: None }),
            Ok(Err(_)) => return Err(NodeRefusal::NotMember),
            Err(_) if runtime.now() >= deadline => return Err(NodeRefusal::Deadline),
            Err(_) => tracing::debug!(successor, "leadership not taken over yet: asking the next voter"),
        }
    }
    Err(NodeRefusal::NotLeader { leader: None })
}

/// Returns whether the last leader that this node followed reports that it is no longer the leader. Gives up
/// at `deadline`.
pub(crate) async fn has_last_leader_ended(
    log: &LogStore,
    runtime: &Runtime,
    running: &Running,
    deadline: Instant,
) -> bool {
    let vote = log.vote_saved();
    if !vote.committed {
        // The vote may have been prepared for a candidate that did not win, while the node went on following
        // its leader.
        return false;
    }
    let id = vote.node;
    if id == running.name.id {
        return true;
    }
    let mut metrics = running.metrics.clone();
    let listed = metrics.wait_until(|metrics| metrics.membership_config.get_node(&id).is_some());
    let leader = match runtime.timeout_at(deadline, listed).await {
        Ok(Ok(metrics)) => metrics.membership_config.get_node(&id).map(|member| Target::of(id, member)),
        _ => None,
    };
    let Some(leader) = leader else { return false };
    // A leader answers with an index, or that it has lost its quorum.
    let answer = running.network.call(&leader, method::READ_INDEX, Lane::Control, deadline, ()).await;
    matches!(answer, Ok(ReadIndex::Refused(NodeRefusal::NotLeader { .. })))
}

/// Returns the members that have acknowledged this leader within the last `age`, including the leader.
pub(crate) fn acknowledging(running: &Running, age: Duration) -> BTreeSet<u64> {
    let metrics = running.metrics.borrow_watched();
    let now = running.network.runtime.now();
    let acks = metrics.heartbeat.iter().flatten();
    let recent = acks.filter(|(_, at)| at.is_some_and(|at| now - at.into_inner().0 <= age));
    recent.map(|(id, _)| *id).chain([running.name.id]).collect()
}

fn refused(error: WriteError) -> ChangeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            ChangeError::Refused(refusal(forward))
        }
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            ChangeError::Unfinished { step: error.to_string() }
        }
        error => ChangeError::Unfinished { step: error.to_string() },
    }
}
