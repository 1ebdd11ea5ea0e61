//! The last word of each node.

use rpc_core::runtime::Instant;

use crate::bootstrap::introduction::{Introduction, MemberInfo, NodeInfo};
use crate::storage::ancestry::{Predecessor, Source};
use crate::storage::history::{Evidence, History, Relation};
use crate::storage::identity::NodeName;

/// Way in which an introduction has arrived.
#[derive(Clone, Debug)]
pub(crate) enum Via {
    /// The node has introduced itself unasked.
    Greeting,
    /// The node has answered at this address.
    Answer(String),
    /// The node has answered after it had called this one as that member.
    Call(NodeName),
}

/// What one node has said about itself.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    /// Id in its settings.
    pub(crate) number: u64,
    pub(crate) name: NodeName,
    pub(crate) cluster: Option<u128>,
    /// Address that the node gives as its own. Unlike `answered_at`, an outdated host name cannot falsify it.
    pub(crate) address: Option<String>,
    /// Ids in its settings.
    pub(crate) numbers: Vec<u64>,
    pub(crate) info: NodeInfo,
    /// Member that the node takes the receiver for, by its id or its address.
    pub(crate) knows_you: Option<NodeName>,
    /// Member as which the node has called the receiver.
    pub(crate) calls_you: Option<NodeName>,
    pub(crate) answered_at: Vec<String>,
    pub(crate) heard: Instant,
    /// Time of the first report of this process.
    pub(crate) first_heard: Instant,
}

impl Report {
    pub(crate) fn new(introduction: Introduction, heard: Instant) -> Self {
        let Introduction { configured, name, cluster, knows_you, listed, address, info, .. } = introduction;
        Self {
            number: configured,
            name,
            cluster,
            address,
            numbers: listed,
            info: *info,
            knows_you,
            calls_you: None,
            answered_at: Vec::new(),
            heard,
            first_heard: heard,
        }
    }

    /// Returns how the node's state relates to that of `other`.
    pub(super) fn compare(&self, other: &Self) -> Relation {
        self.history().compare(&other.history())
    }

    /// As [`Report::compare`], blind to changes that take no revision.
    pub(super) fn compare_revisions(&self, other: &Self) -> Relation {
        let history = |node: &Self| History { evidence: Evidence::Revision, ..node.history() };
        history(self).compare(&history(other))
    }

    /// Returns a node whose state is older than that of none of the others.
    pub(super) fn newest<'r>(nodes: impl Iterator<Item = &'r Self>) -> Option<&'r Self> {
        let mut nodes: Vec<&Self> = nodes.collect();
        // Reports arrive in any order, and the advice must not change with it.
        nodes.sort_by_key(|node| node.place());
        nodes.into_iter().reduce(|best, next| if best.compare(next).has_all() { best } else { next })
    }

    fn history(&self) -> History {
        let info = &self.info;
        let log_end = info.last_entry.map_or(info.applied, |last| last.position.max(info.applied));
        History {
            cluster: self.cluster,
            ancestry: info.ancestry.clone(),
            has_writes: info.has_writes,
            log_end: (!info.is_apart).then(|| log_end.into()),
            revision: info.revision,
            // A cluster that serves applies its entries in a moment, and often has a tick in flight.
            has_unapplied: log_end > info.applied && !info.serves,
            evidence: info.contents.map_or(Evidence::Missing, Evidence::Contents),
        }
    }

    /// Returns the address of the node: the one that it gives, or else the one in its membership.
    pub(crate) fn place(&self) -> &str {
        let seated = self.member_info().map(|member_info| &member_info.address);
        self.address.as_ref().or(seated).or_else(|| self.answered_at.first()).map_or("", String::as_str)
    }

    /// Returns whether the node has this address, or has answered there.
    pub(crate) fn is_at(&self, address: &str) -> bool {
        self.place() == address || self.answered_at.iter().any(|it| it == address)
    }

    /// Returns the node's own entry in its membership.
    pub(crate) fn member_info(&self) -> Option<&MemberInfo> {
        self.info.membership.iter().find(|member_info| member_info.name == self.name)
    }

    /// Returns the other member that the node's cluster has at `address`. During a replacement, that is the voter.
    pub(super) fn member_at(&self, address: &str) -> Option<&MemberInfo> {
        let others = self.info.membership.iter().filter(|member_info| member_info.name != self.name);
        others
            .filter(|member_info| member_info.address == address)
            .max_by_key(|member_info| member_info.votes)
    }

    /// Returns whether the node runs at another address than its membership has for it.
    pub(crate) fn has_moved(&self) -> bool {
        self.member_info().is_some_and(|member_info| member_info.address != self.place())
    }

    /// Returns whether the node's settings or its membership expect a member at `address`.
    pub(super) fn expects(&self, address: &str) -> bool {
        self.member_at(address).is_some() || self.info.listed.iter().any(|listed| listed == address)
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &MemberInfo> {
        self.info.membership.iter().filter(|member_info| member_info.votes)
    }

    /// Returns whether the node is a quorum by itself.
    pub(super) fn is_sole_voter(&self) -> bool {
        self.voters().map(|member_info| member_info.name).eq([self.name])
    }

    /// Returns the state from which the node's cluster was restored.
    pub(super) fn source(&self) -> Option<Source> {
        self.info.ancestry.as_ref()?.source
    }

    /// Returns whether the node's cluster is known to have been founded without data.
    pub(super) fn began_empty(&self) -> bool {
        self.info.ancestry.as_ref().is_some_and(|ancestry| ancestry.source.is_none())
    }

    /// Returns whether the node's cluster has never had any data.
    pub(super) fn is_blank(&self) -> bool {
        self.cluster.is_some() && self.history().compare(&History::EMPTY) == Relation::Same
    }

    /// Returns the member of etcd from whose folder the node's cluster was made.
    pub(super) fn predecessor(&self) -> Option<&Predecessor> {
        self.info.ancestry.as_ref()?.predecessor.as_ref()
    }

    /// Returns whether the node's cluster is known to have begun without this token.
    pub(super) fn lacks_token(&self, token: Option<&String>) -> bool {
        let began = self.info.ancestry.as_ref().filter(|_| !self.info.is_restoring);
        token.is_some() && began.is_some_and(|ancestry| ancestry.token.as_ref() != token)
    }

    /// Returns whether this node has applied entries that cannot precede the membership of `other`, a node of the same
    /// cluster. Old copies do that if they are a quorum of an earlier membership.
    pub(crate) fn has_forked_from(&self, other: &Self) -> bool {
        let change = other.info.membership_since;
        let applied = self.info.applied;
        // Along one log, indexes and leaders only grow.
        let is_past_it = applied.index() >= change.index() || applied > change;
        self.info.membership_since.index() < change.index() && is_past_it
    }
}

/// Reports of the nodes that this one has heard since its start, the newest last.
#[derive(Debug, Default)]
pub(crate) struct Reports(Vec<Report>);

impl Reports {
    /// Adds a report. It replaces earlier ones of the same process, and of nodes that had its address before.
    pub(crate) fn add(&mut self, mut report: Report, via: Via) {
        let is_same = |known: &Report| {
            known.name.incarnation == report.name.incarnation && known.info.process == report.info.process
        };
        if let Some(known) = self.0.iter().position(is_same).map(|index| self.0.remove(index)) {
            report.first_heard = known.first_heard;
            report.answered_at = known.answered_at;
            report.calls_you = known.calls_you;
            report.info.is_apart |= known.info.is_apart;
            // Only answers have this part.
            if matches!(via, Via::Greeting) {
                report.knows_you = known.knows_you;
            }
        }

        match via {
            Via::Greeting => {}
            Via::Call(name) => report.calls_you = Some(name),
            Via::Answer(address) => {
                for known in self.0.iter_mut().chain([&mut report]) {
                    known.answered_at.retain(|it| *it != address);
                }
                report.answered_at.push(address);
            }
        }

        self.0.retain(|known| known.place() != report.place());
        if self.0.len() == REPORTS_MAX {
            self.0.remove(0);
        }
        self.0.push(report);
    }

    pub(crate) fn all(&self) -> &[Report] {
        &self.0
    }
}

/// Maximum number of reports. Beyond it, the oldest one is dropped.
const REPORTS_MAX: usize = 64;
