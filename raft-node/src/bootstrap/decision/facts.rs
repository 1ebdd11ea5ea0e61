//! Inputs of the decision.

use std::collections::BTreeSet;
use std::time::Duration;

use super::report::Report;
use crate::bootstrap::introduction::MemberInfo;
use crate::plant;
use crate::state::memory::MemoryLimits;
use crate::storage::ancestry::Predecessor;
use crate::storage::identity::{Home, Restore, Transit};

/// Settings for a node's life, in addition to its [`NodeConfig`](crate::NodeConfig).
#[derive(Clone, Debug, Default)]
pub struct StartupSettings {
    /// Name for one attempt to found a cluster. An empty node that has one ignores clusters that began without it.
    pub token: Option<String>,
    /// Time for which a cluster that the settings do not list can call this node before it begins another one.
    pub listen_time: Duration,
    /// Addresses that further members have if the cluster has outgrown the settings.
    pub further: Vec<String>,
    /// The node's address in the list is a default, so it is never given to other members.
    pub is_address_guessed: bool,
    /// Name of the member. It identifies a node whose address is guessed.
    pub name: String,
    /// An empty node expects the data of a restored member, and founds no cluster.
    pub awaits_restore: bool,
    /// The folder holds data that was set aside. So it is the member's real one, and no mount point without its volume.
    pub has_set_aside: bool,
    /// Reason outside the folder against founding a cluster, as the predicate of a sentence about the node. It keeps no node
    /// from joining one, and the program can change it later.
    pub objection: Option<String>,
    /// Cluster to which an empty node returns, after its folder was set aside.
    pub home: Option<Home>,
    /// An operator wants the node to go on without members that are gone.
    pub is_forced: bool,
    /// A restored cluster serves clients only once most listed members are voters, as etcd's does. Until then, the loss of
    /// one disk would lose writes.
    pub needs_majority: bool,
    /// Limits that apply from the moment at which the state is opened.
    pub memory: MemoryLimits,
}

/// All that a node knows at one moment.
pub(crate) struct Facts<'a> {
    /// This node, as it describes itself now.
    pub(crate) own: Report,
    pub(crate) transit: Option<&'a Transit>,
    /// Cluster that has kept this folder from serving, in this start or in the last one.
    pub(crate) rival: Option<&'a Home>,
    /// Cluster that has taken the place of this node's.
    pub(crate) successor: Option<&'a Home>,
    /// This node's cluster has begun without the data of `successor`.
    pub(crate) is_premature: bool,
    /// Members in the settings, including this node.
    pub(crate) members: &'a [(u64, String)],
    pub(crate) is_joining: bool,
    pub(crate) settings: &'a StartupSettings,
    pub(crate) reports: &'a [Report],
    /// Time since the node has begun to ask.
    pub(crate) waited: Duration,
    /// The first search at the further addresses has not ended.
    pub(crate) is_searching: bool,
    /// The members that do not answer count as gone.
    pub(crate) has_given_up: bool,
    /// `None` until Raft runs.
    pub(crate) raft: Option<RaftFacts>,
}

/// State of a running Raft.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RaftFacts {
    /// The node has had a leader so recently that an election may explain why it has none now.
    pub(crate) was_led: bool,
    /// The node has had a leader at any time since its start.
    pub(crate) has_served: bool,
    /// Index of the newest membership in the log, if the node leads as its only voter.
    pub(crate) leads_alone_since: Option<u64>,
}

impl Facts<'_> {
    /// Returns the last reports of other nodes, however old they are.
    pub(super) fn heard(&self) -> impl Iterator<Item = &Report> {
        self.reports.iter().rev().filter(|report| report.info.process != self.own.info.process)
    }

    /// Returns the reports of the other nodes that still answer.
    pub(super) fn peers(&self) -> impl Iterator<Item = &Report> {
        self.heard().filter(|report| self.is_fresh(report))
    }

    pub(super) fn is_fresh(&self, report: &Report) -> bool {
        self.own.heard - report.heard <= REPORT_AGE_MAX
    }

    pub(super) fn peers_of(&self, cluster: Option<u128>) -> impl Iterator<Item = &Report> {
        self.peers().filter(move |peer| peer.cluster == cluster)
    }

    /// Returns the node that has `address`, or else one that has answered there.
    pub(crate) fn peer_at(&self, address: &str) -> Option<&Report> {
        self.peers().filter(|peer| peer.is_at(address)).min_by_key(|peer| peer.place() != address)
    }

    /// Returns the other members in the settings.
    pub(super) fn others(&self) -> impl Iterator<Item = &(u64, String)> {
        self.members.iter().filter(|(number, _)| *number != self.own.number)
    }

    /// Returns the ids and addresses of the other voters of etcd, as this node and the others that have imported a folder
    /// of that cluster name them. There are none once the node has served.
    pub(super) fn other_voters_of_etcd(&self) -> Vec<(u64, &str)> {
        let Some(own) = self.own.predecessor().filter(|_| self.own.info.is_restoring) else {
            return Vec::new();
        };
        let importers = self.heard().filter(|peer| peer.info.is_restoring).filter_map(Report::predecessor);
        let mates = importers.filter(|other| other.cluster == own.cluster && !own.has_removed(other.member));
        let mut named: Vec<&(u64, String)> =
            own.voters.iter().chain(mates.flat_map(|it| &it.voters)).collect();
        // The first mention of a member counts, so complete ones go first.
        named.sort_by_key(|(member, address)| (*member == Predecessor::UNKNOWN, address.is_empty()));

        let mut voters: Vec<(u64, &str)> = Vec::new();
        for (member, address) in named {
            let is_new = match *member {
                Predecessor::UNKNOWN => {
                    !self.is_own(address) && voters.iter().all(|(_, known)| known != address)
                }
                member => voters.iter().all(|(known, _)| *known != member),
            };
            if is_new {
                voters.push((*member, address));
            }
        }
        voters.retain(|(member, _)| *member != own.member && !own.has_removed(*member));
        voters
    }

    /// Returns whether this node has `address`, or has reached itself there.
    fn is_own(&self, address: &str) -> bool {
        let mut echoes = self.reports.iter().filter(|report| report.info.process == self.own.info.process);
        self.own.is_at(address) || echoes.any(|echo| echo.is_at(address))
    }

    /// Returns the member that the cluster of `peer` has at this node's address.
    pub(super) fn claim_of<'r>(&self, peer: &'r Report) -> Option<&'r MemberInfo> {
        if plant::CALLERS_IGNORED.is_planted() {
            return None;
        }
        // A call alone proves little, because the caller may have an outdated IP address for its member.
        let called = peer.calls_you.filter(|_| self.settings.is_address_guessed);
        let is_own = |member_info: &&MemberInfo| {
            Some(member_info.name) == called && member_info.label.as_ref() == Some(&self.settings.name)
        };
        peer.member_at(self.own.place()).or_else(|| peer.info.membership.iter().find(is_own))
    }

    /// Returns whether `peer` has to do with this node, and is not a stranger that has only reached its port.
    pub(crate) fn concerns(&self, peer: &Report) -> bool {
        self.own.info.listed.iter().any(|address| peer.is_at(address))
            || self.claim_of(peer).is_some()
            || self.other_voters_of_etcd().iter().any(|(_, address)| peer.is_at(address))
            || peer.source().is_some() && peer.expects(self.own.place())
    }

    /// Returns whether the cluster of `peer` has a leader that a quorum follows.
    pub(super) fn serves(&self, peer: &Report) -> bool {
        self.peers_of(peer.cluster).any(|peer| peer.info.serves)
    }

    /// Returns whether a majority of the voters of `peer` runs.
    pub(super) fn has_quorum(&self, peer: &Report) -> bool {
        let runs =
            |member_info: &&MemberInfo| self.peers_of(peer.cluster).any(|it| it.name == member_info.name);
        peer.voters().filter(runs).count() > peer.voters().count() / 2
    }

    /// Returns the ids in the settings of the nodes of a cluster, in ascending order.
    pub(super) fn numbers_of(&self, cluster: Option<u128>) -> Vec<u64> {
        let mut numbers: Vec<u64> = self.peers_of(cluster).map(|peer| peer.number).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Returns the cluster of `peer` as one to join.
    pub(super) fn home_with(&self, peer: &Report) -> Home {
        let own = self.claim_of(peer);
        let membership = peer.info.membership.iter().map(|member_info| member_info.address.as_str());
        let mut addresses: BTreeSet<&str> = membership.chain([peer.place()]).collect();
        addresses.remove(own.map_or_else(|| self.own.place(), |member_info| &member_info.address));
        Home {
            cluster: peer.cluster.unwrap_or_default(),
            addresses: addresses.into_iter().map(str::to_owned).collect(),
            is_newcomer: own.is_none(),
        }
    }

    /// Returns another cluster as one to join. Only an operator makes this node a new member of it.
    pub(crate) fn home_in(&self, cluster: u128) -> Option<Home> {
        let peer = self.peers().chain(self.heard()).find(|peer| peer.cluster == Some(cluster))?;
        Some(Home { is_newcomer: false, ..self.home_with(peer) })
    }

    /// Returns whether the node must still give an unlisted cluster time to show up.
    pub(super) fn is_listening(&self) -> bool {
        self.is_searching || self.waited < self.settings.listen_time
    }

    /// Returns whether a restored node goes on without the members that are silent.
    pub(super) fn gives_up_absent(&self, restore: &Restore) -> bool {
        self.has_given_up && !restore.is_contested
    }

    /// Returns the addresses whose answers may change the decision, apart from the further ones.
    pub(crate) fn addresses_to_ask(&self) -> BTreeSet<String> {
        let own = &self.own;
        let mut addresses: BTreeSet<&str> = own.info.listed.iter().map(String::as_str).collect();
        for further in &self.settings.further {
            addresses.remove(further.as_str());
        }
        let membership = own.info.membership.iter().map(|member_info| member_info.address.as_str());
        if own.info.serves {
            // The leader calls the members, and a node of another cluster answers such a call with a question.
            let is_mate =
                |peer: &Report| own.info.membership.iter().any(|member_info| member_info.name == peer.name);
            addresses.retain(|address| !membership.clone().any(|member_info| member_info == *address));
            addresses.retain(|address| !self.heard().any(|peer| is_mate(peer) && peer.is_at(address)));
        } else {
            addresses.extend(membership);
        }
        addresses.extend(self.other_voters_of_etcd().into_iter().map(|(_, address)| address));
        if self.raft.is_none() {
            let known = self.rival.into_iter().chain(self.successor);
            addresses.extend(known.flat_map(|home| &home.addresses).map(String::as_str));
        }

        let is_foreign = |peer: &&Report| peer.cluster.is_some() && peer.cluster != own.cluster;
        for peer in self.heard().filter(is_foreign).filter(|peer| self.concerns(peer)) {
            if own.cluster.is_none() || self.is_fresh(peer) {
                addresses.extend(
                    peer.info
                        .membership
                        .iter()
                        .map(|member_info| member_info.address.as_str())
                        .chain([peer.place()]),
                );
            }
        }
        addresses.remove("");
        addresses.remove(own.place());

        // Until a member has reached itself at its address, it may be the clone of one that starts later.
        if let Some(member_info) = own.member_info() {
            let is_itself = |report: &&Report| report.info.process == own.info.process;
            let is_seated =
                self.reports.iter().filter(is_itself).any(|it| it.answered_at.contains(&member_info.address));
            if own.info.membership.len() > 1 && !is_seated {
                addresses.insert(&member_info.address);
            } else if !own.info.listed.contains(&member_info.address) {
                addresses.remove(member_info.address.as_str());
            }
        }
        addresses.into_iter().map(str::to_owned).collect()
    }
}

/// Age from which a node counts as silent. It is asked at least once more in this time.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);
