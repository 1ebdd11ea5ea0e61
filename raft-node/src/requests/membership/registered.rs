//! Steps of a membership change that concern registrations. Below format level 7 there are none, and these steps do
//! nothing.

use std::collections::BTreeSet;

use openraft::async_runtime::watch::WatchReceiver;
use rpc_core::runtime::Instant;

use super::{Work, refused, settle};
use crate::network::Target;
use crate::outcome::{ChangeError, RosterError};
use crate::requests::registration::{Draft, edit};
use crate::state::registry::Registration;

impl Work {
    /// Adds the node at `address` without a vote, as that of the unstarted member `id`.
    pub(crate) async fn take_in_registered(
        &self,
        id: u64,
        address: &str,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        let _changed = self.lifecycle.changed.lock().await;
        settle(&self.running).await.map_err(refused)?;
        let newcomer = self.meet(None, address, deadline).await?;
        if newcomer.is_named && self.registration_of(newcomer.name.id).is_none_or(|member| member.id != id) {
            // This is another member, or a removed one whose data the operator is about to delete. With a vote, it
            // would count as a failed member then.
            return Err(ChangeError::NotEmpty { address: address.to_owned() });
        }
        // The member may have been removed, also by an earlier leader.
        self.commit_blank().await?;
        if self.awaited_at(address).is_none_or(|member| member.id != id) {
            return Err(ChangeError::UnknownMember { id });
        }
        self.add_learner(newcomer, address.to_owned(), None, deadline, &mut "").await.map(drop)
    }

    /// Gives a vote to a node if it is in sync: if it reaches the present end of the log within an election timeout.
    /// Returns whether it votes.
    pub(crate) async fn give_vote(&self, node: u64) -> Result<bool, ChangeError> {
        let Some(member) = self.running.member(node) else { return Ok(false) };
        let (learner, goal) =
            (Target::of(node, &member), self.running.metrics.borrow_watched().last_log_index);
        let patience = self.running.network.answer_timeout();
        match self.lifecycle.runtime.timeout(patience, self.reached(&learner, goal)).await {
            Ok(reached) => reached?,
            Err(_) => return Ok(false),
        }
        let _changed = self.lifecycle.changed.lock().await;
        settle(&self.running).await.map_err(refused)?;
        // The wait for another change may have been long, and that change may have removed the node.
        let answers = super::acknowledging(&self.running, patience).contains(&node);
        if !answers || self.running.member(node).is_none() {
            return Ok(false);
        }
        let mut voters = self.voters();
        if voters.insert(node) {
            self.await_quorum(&BTreeSet::new(), &voters, Some(node)).await?;
            self.commit(self.running.raft.change_membership(voters, false)).await?;
        }
        Ok(true)
    }

    /// Returns the registration to which a node belongs.
    pub(super) fn registration_of(&self, node: u64) -> Option<Registration> {
        let (_, _, registry) = self.lifecycle.engine.members();
        registry.of_node(node).cloned()
    }

    /// Returns whether the member that has the id of this node has another node now.
    pub(super) fn was_replaced(&self, node: u64) -> bool {
        let (_, _, registry) = self.lifecycle.engine.members();
        registry.members.iter().any(|member| member.id == node && !member.has(node))
    }

    /// Returns the unstarted member whose node is expected at `address`.
    pub(super) fn awaited_at(&self, address: &str) -> Option<Registration> {
        let (_, membership, registry) = self.lifecycle.engine.members();
        let mut members = registry.members.into_iter();
        members.find(|member| member.is_unstarted(&membership) && member.addresses().contains(&address))
    }

    /// Records `new` as the node of an unstarted member.
    pub(super) async fn register_awaited(
        &self,
        awaited: &Registration,
        new: &Target,
        number: u64,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        self.register(deadline, |draft| {
            let is_taken =
                draft.members.iter().any(|member| member.id != awaited.id && member.has(new.name.id));
            // A late entry of an earlier attempt may have given the member's id to another node.
            let member = draft.members.iter_mut().find(|member| *member == awaited).filter(|_| !is_taken);
            let member = member.ok_or_else(|| ChangeError::NotEmpty { address: new.address.clone() })?;
            member.node = Some(new.name.id);
            member.number = Some(number);
            member.address.clone_from(&new.address);
            Ok(())
        })
        .await
    }

    /// Lets `new` inherit the registration of `old`, or of another node that is `gone`, when that leaves.
    pub(super) async fn register_successor(
        &self,
        new: &Target,
        number: u64,
        old: Option<u64>,
        gone: &BTreeSet<u64>,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        let Some(old) = old.or_else(|| gone.first().copied()) else { return Ok(()) };
        self.register(deadline, |draft| {
            let has_moved = draft.membership.get_node(&old).is_some_and(|old| old.address != new.address);
            let Some(id) = draft.of_node(old).map(|member| member.id) else { return Ok(()) };
            // The node may have been added as a member of its own before.
            draft.members.retain(|member| member.id == id || member.node != Some(new.name.id));
            for member in &mut draft.members {
                member.successor.take_if(|node| *node == new.name.id);
                if member.id == id && member.node != Some(new.name.id) {
                    member.successor = Some(new.name.id);
                    member.number = Some(number);
                    if has_moved {
                        member.move_to(&new.address);
                    }
                    member.address.clone_from(&new.address);
                }
            }
            Ok(())
        })
        .await
    }

    /// Ensures that a node of the membership has a registration.
    pub(super) async fn register_node(
        &self,
        new: &Target,
        number: u64,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        let node = new.name.id;
        self.register(deadline, |draft| {
            if draft.members.iter().any(|member| member.has(node)) {
                return Ok(());
            }
            // An operator may have added the member while its node was taken in.
            let is_awaited = |member: &&mut Registration| {
                member.node.is_none() && member.addresses().contains(&new.address.as_str())
            };
            if let Some(awaited) = draft.members.iter_mut().find(is_awaited) {
                awaited.node = Some(node);
            }
            if let Some(member) = draft.of_node(node) {
                member.number = Some(number);
            }
            Ok(())
        })
        .await
    }

    /// Ends an unfinished replacement of a node, so that its registration ends with it.
    pub(super) async fn forget_successor(&self, node: u64, deadline: Instant) -> Result<(), ChangeError> {
        self.register(deadline, |draft| {
            for member in draft.members.iter_mut().filter(|member| member.node == Some(node)) {
                member.successor = None;
            }
            Ok(())
        })
        .await
    }

    async fn register(
        &self,
        deadline: Instant,
        mut change: impl FnMut(&mut Draft) -> Result<(), ChangeError>,
    ) -> Result<(), ChangeError> {
        match edit(&self.lifecycle, &self.running, deadline, |draft| Ok(change(draft)?)).await {
            Ok(()) => Ok(()),
            Err(RosterError::Change(error)) => Err(error),
            Err(error) => Err(ChangeError::Unfinished { step: error.to_string() }),
        }
    }
}
