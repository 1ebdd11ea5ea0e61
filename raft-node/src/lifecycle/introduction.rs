//! Introductions: what this node tells about itself, and where the words of others go.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use super::{Lifecycle, Running};
use crate::bootstrap::decision::report::{Report, Via};
use crate::bootstrap::introduction::{Introduction, MemberInfo, NodeInfo};
use crate::consensus::old_copy::{LogPosition, MemberRecords, Voter, Voters};
use crate::state::head::StateHead;
use crate::state::registry::Registration;
use crate::storage::identity::{Identity, NodeName, Transit};
use crate::types::Member;

impl Lifecycle {
    /// Returns this node's introduction to the node that introduced itself as `other`.
    pub(crate) fn introduction(&self, other: Option<&Introduction>) -> Introduction {
        let identity = self.identity();
        let mut listed: Vec<u64> = self.config.members.iter().map(|(id, _)| *id).collect();
        listed.sort_unstable();
        let seen_at = other
            .zip(self.network.get())
            .and_then(|(other, network)| network.addresses.only(other.name.incarnation));
        Introduction {
            configured: identity.configured,
            name: identity.name(),
            cluster: identity.cluster,
            knows_you: other.and_then(|other| self.known_as(&identity, other)),
            listed,
            address: self.given_address().map(str::to_owned),
            progress: identity.cluster.map(|_| self.progress()),
            voters: other.and_then(|_| self.running()).map(voters),
            memory: self.memory(),
            seen_at,
            installed: self.engine.snapshots.installed(),
            info: Box::new(self.info(&identity, other)),
        }
    }

    fn info(&self, identity: &Identity, other: Option<&Introduction>) -> NodeInfo {
        let mut members = self.config.members.clone();
        let mut listed = self.settings.further.clone();
        let mut is_restoring = self.settings.awaits_restore && identity.cluster.is_none();
        match &identity.transit {
            Some(Transit::Restored(restore)) => {
                members.extend_from_slice(&restore.members);
                is_restoring = true;
            }
            Some(Transit::Rejoining(home)) => listed.extend_from_slice(&home.addresses),
            Some(Transit::Growing | Transit::Departed(_)) | None => {}
        }
        listed
            .extend(members.into_iter().filter(|(id, _)| *id != self.config.id).map(|(_, address)| address));
        listed.sort_unstable();
        listed.dedup();

        // The membership and the applied entry must be those of one moment, or they would look like a fork.
        let head = self.engine.head();
        let member_info = |(id, member): (&u64, &Member)| MemberInfo {
            name: NodeName { id: *id, incarnation: member.incarnation },
            address: member.address.clone(),
            votes: head.membership.voter_ids().any(|voter| voter == *id),
            member: head.registry.of_node(*id).map_or(*id, |it| it.id),
            label: head.registry.of_node(*id).and_then(|it| Some(it.published.as_ref()?.name.clone())),
        };
        // A folder that has given way must not make another one do the same.
        let has_departed = self.is_leaving();
        let known = identity
            .known_cluster
            .as_ref()
            .filter(|known| identity.cluster.is_none() && known.token == self.settings.token);
        let is_empty = identity.cluster.is_none();
        let objection = self.lock().objection.clone();
        let starts_over = self.lock().starts_over_until.is_some_and(|until| self.runtime.now() < until);
        NodeInfo {
            process: self.start.process,
            token: self.settings.token.clone(),
            listed,
            is_restoring,
            is_growing: identity.transit == Some(Transit::Growing),
            is_old_copy: !self.contacts.is_whole(),
            compares_histories: true,
            compares_contents: true,
            // A failed read has been reported as damage.
            contents: self.knows_descendant(&head, other).then(|| self.engine.contents().ok()).flatten(),
            has_set_aside: self.settings.has_set_aside,
            known_cluster: known.map(|known| known.cluster),
            objection: objection.filter(|_| is_empty),
            starts_over: starts_over && is_empty,
            ancestry: identity.ancestry.clone(),
            membership: head.membership.nodes().filter(|_| !has_departed).map(member_info).collect(),
            membership_since: LogPosition::from(*head.membership.log_id()),
            applied: LogPosition::from(head.last_applied),
            witness: self.witness(),
            last_entry: self.last_entry(),
            tip: head.lineage.tip(),
            is_apart: other.is_some_and(|other| self.is_apart_from(other)),
            revision: head.revision(),
            key_count: self.engine.row_count() as u64,
            written_ms: self.engine.written_ms(),
            has_writes: self.has_writes(identity),
            serves: !has_departed && !self.is_premature() && self.hears_leader(),
        }
    }

    /// Returns whether `other`, or a node that was heard before, was restored from a state that may include this one.
    /// Only then is the fingerprint worth its cost.
    fn knows_descendant(&self, head: &StateHead, other: Option<&Introduction>) -> bool {
        let is_descendant = |info: &NodeInfo| {
            let source = info.ancestry.as_ref().and_then(|ancestry| ancestry.source);
            source.is_some_and(|source| source.cluster == head.cluster && source.revision >= head.revision())
        };
        head.cluster.is_some()
            && (other.is_some_and(|other| is_descendant(&other.info))
                || self.lock().reports.all().iter().any(|peer| is_descendant(&peer.info)))
    }

    /// Returns whether clients may have changed the state since the cluster began.
    pub(super) fn has_writes(&self, identity: &Identity) -> bool {
        let Some(began) = &identity.ancestry else { return true };
        let head = self.engine.head();
        // After a crash, acknowledged writes may be only in the log.
        let is_replaying = head.last_applied < self.start.log_end;
        is_replaying || began.is_left(head.revision(), head.rows_hash)
    }

    /// Returns the log positions that the members have acknowledged, as far as this node knows. The leader
    /// has the latest ones.
    pub(crate) fn memory(&self) -> MemberRecords {
        let acknowledged = self.network.get().map(|network| network.acknowledged()).unwrap_or_default();
        let memory = &mut self.contacts.lock().memory;
        memory.merge(&acknowledged, |_| true);
        memory.clone()
    }

    /// Returns the name under which the cluster knows the node that introduced itself: found by its id or,
    /// after a replacement, by its address.
    fn known_as(&self, identity: &Identity, other: &Introduction) -> Option<NodeName> {
        let (_, applied, registry) = self.engine.members();
        let is_awaited = |member: &Registration| {
            let is_there =
                other.address.as_deref().is_some_and(|address| member.addresses().contains(&address));
            is_there && member.is_unstarted(&applied)
        };
        if registry.members.iter().any(is_awaited) {
            // It is a new member, even if another one has its number.
            return None;
        }
        let mut members: BTreeMap<u64, Member> =
            applied.nodes().map(|(id, member)| (*id, member.clone())).collect();
        if members.is_empty() {
            members.clone_from(&identity.founding);
        }
        let by_address = || {
            let address = other.address.as_ref()?;
            members.iter().find(|(_, member)| member.address == *address)
        };
        let (id, member) = members.get_key_value(&other.name.id).or_else(by_address)?;
        Some(NodeName { id: *id, incarnation: member.incarnation })
    }

    /// Processes the introduction of another node.
    pub(crate) fn hear(self: &Arc<Self>, other: Introduction, via: Via) {
        if other.is_too_old() {
            return self.report_old_version(&other);
        }
        let identity = self.identity();
        let is_apart = self.is_apart_from(&other);
        match identity.cluster {
            // What it remembers belongs to another log, and its next message must be refused.
            _ if is_apart => self.contacts.forget(other.name.incarnation),
            // This node has reached itself, or a clone.
            _ if other.name.incarnation == identity.incarnation => {}
            Some(own) if other.cluster == Some(own) => self.hear_member(&other),
            // A founding member that the leader has not reached yet may have moved, too.
            Some(_) if other.cluster.is_none() => self.find_member(&other),
            _ => {}
        }
        let mut report = Report::new(other, self.runtime.now());
        report.info.is_apart = is_apart;
        self.lock().reports.add(report, via);
        self.consider();
    }

    /// Logs the first node that is too old. It counts as silent, so that neither side gives up data for the other.
    fn report_old_version(&self, other: &Introduction) {
        if !self.findings.has_met_old_version.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                address = other.address,
                "node {} runs a version before 0.1.4, which cannot be upgraded node by node: stop all nodes, then start \
                 all of them with this version",
                other.configured
            );
        }
    }
}

/// Returns the voters of the membership that a member knows.
pub(super) fn voters(running: &Running) -> Voters {
    let metrics = running.metrics.borrow_watched();
    let membership = &metrics.membership_config;
    let voters = membership.voter_ids().filter_map(|id| {
        let member = membership.get_node(&id)?;
        Some(Voter(id, member.incarnation, member.address.clone()))
    });
    Voters { since: LogPosition::from(*membership.log_id()), members: voters.collect() }
}

/// Timeout of one introduction.
pub(super) const MEET_TIMEOUT: Duration = Duration::from_millis(500);
/// Time between two introductions to a member, while a new cluster is forming.
pub(super) const MEET_PAUSE: Duration = Duration::from_millis(100);
