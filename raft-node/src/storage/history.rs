//! The order of states. The start, the forced start, `recover` and the advice all ask [`History::compare`].

use openraft::impls::leader_id_adv::LeaderId;

use crate::state::contents::Contents;
use crate::storage::ancestry::{Ancestry, Inherited, Predecessor, Source};
use crate::types::LogId;

/// Lineage and position of a state: a member's, one that was set aside, or an import of etcd's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// `None` for an empty node.
    pub(crate) cluster: Option<u128>,
    /// `None` if an earlier version began the cluster.
    pub(crate) ancestry: Option<Ancestry>,
    /// Clients may have changed the state since the cluster began.
    pub(crate) has_writes: bool,
    /// `None` if it is not known, or the log has forked.
    pub(crate) log_end: Option<LogId>,
    pub(crate) revision: u64,
    /// The log may have writes beyond `revision`.
    pub(crate) has_unapplied: bool,
    pub(crate) evidence: Evidence,
}

/// Basis on which a restored cluster counts as having all changes of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// Its revision alone. That misses the changes of users, roles and leases.
    Revision,
    /// Its revision and this fingerprint.
    Contents(Contents),
    /// None, because the fingerprint is not known.
    Missing,
}

/// Relation of one state to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// Each has all writes of the other.
    Same,
    /// The other has all its writes, and may have more.
    Older,
    /// It has all writes of the other, and may have more.
    Newer,
    /// Each may have writes that the other lacks.
    Diverged,
}

impl History {
    /// State of a node without data.
    pub const EMPTY: Self = Self {
        cluster: None,
        ancestry: None,
        has_writes: false,
        log_end: None,
        revision: 0,
        has_unapplied: false,
        evidence: Evidence::Missing,
    };

    /// Returns a state that was not read, so it may have any writes. It is only known to include `source`.
    pub fn unread(source: Option<Source>) -> Self {
        Self {
            cluster: Some(UNKNOWN_CLUSTER),
            ancestry: Some(Ancestry { source, ..Ancestry::founded(None) }),
            has_writes: true,
            has_unapplied: true,
            ..Self::EMPTY
        }
    }

    /// Returns whether clients may have changed the state since its cluster began.
    pub fn has_writes(&self) -> bool {
        self.has_writes
    }

    /// Returns how this state relates to `other`. What cannot be proven counts as diverged.
    pub fn compare(&self, other: &Self) -> Relation {
        match (self.includes(other), other.includes(self)) {
            (true, true) => Relation::Same,
            (true, false) => Relation::Newer,
            (false, true) => Relation::Older,
            (false, false) => Relation::Diverged,
        }
    }

    /// Returns whether this is a snapshot of etcd to which no client has written. It names no cluster, so it compares with few
    /// states, but has nothing that its file lacks.
    pub fn is_mere_snapshot(&self) -> bool {
        !self.has_writes
            && self.predecessor().is_none()
            && self.source().is_some_and(|it| it.cluster.is_none())
    }

    fn includes(&self, older: &Self) -> bool {
        let is_blank = older.ancestry.is_some() && older.source().is_none() && !older.has_writes;
        if older.cluster.is_none() || is_blank {
            return true;
        }
        if self.cluster == older.cluster {
            // This is Raft's rule for elections: the newer log has all that the other one has committed.
            return older.log_end.is_some() && self.log_end >= older.log_end;
        }
        if !older.has_unapplied && self.began_after(older.cluster, older.revision) && self.began_with(older) {
            return true;
        }

        // Otherwise only the state with which `older` began can be placed.
        let Some(source) = older.source().filter(|_| !older.has_writes) else { return false };
        let continues_etcd = matches!(
            (self.predecessor(), older.predecessor()),
            (Some(late), Some(early)) if late.compare(early) == Relation::Newer
        );
        let is_origin = source.cluster.is_some() && source.cluster == self.cluster;
        self.source() == Some(source)
            || continues_etcd
            || is_origin && self.revision >= source.revision
            || self.began_after(source.cluster, source.revision)
    }

    /// Returns whether this cluster, which [began after](Self::began_after) the revision of `older`, began with all its changes.
    fn began_with(&self, older: &Self) -> bool {
        let contents = match older.evidence {
            Evidence::Revision => return true,
            Evidence::Contents(contents) => contents,
            Evidence::Missing => return false,
        };
        let Some(Ancestry { source: Some(source), inherited: Some(inherited), .. }) = &self.ancestry else {
            return false;
        };
        let Inherited { contents: own, uncommitted_count } = inherited;

        let has_keys = match (own.last_write, contents.last_write) {
            // One leader has made both writes, so they are in one log.
            (Some(own), Some(other)) if own.digest == other.digest => other.index <= own.index,
            _ => older.revision <= source.revision.saturating_sub(*uncommitted_count),
        };
        has_keys && own.digest == contents.digest
    }

    /// Returns whether this cluster was restored from `cluster` at `revision` or later.
    fn began_after(&self, cluster: Option<u128>, revision: u64) -> bool {
        cluster.is_some() && self.source().is_some_and(|it| it.cluster == cluster && it.revision >= revision)
    }

    fn source(&self) -> Option<Source> {
        self.ancestry.as_ref()?.source
    }

    fn predecessor(&self) -> Option<&Predecessor> {
        self.ancestry.as_ref()?.predecessor.as_ref()
    }
}

impl Predecessor {
    /// Returns how the log of this member of etcd relates to that of `other`.
    pub(crate) fn compare(&self, other: &Self) -> Relation {
        self.history().compare(&other.history())
    }

    fn history(&self) -> History {
        // etcd has one leader in a term, so its entries name none.
        let leader = LeaderId { term: self.term, node_id: 0 };
        History {
            cluster: Some(self.cluster.into()),
            has_writes: true,
            log_end: Some(LogId::new(leader, self.index)),
            ..History::EMPTY
        }
    }
}

impl Relation {
    /// Returns whether choosing this state over the other one gives up no write.
    pub fn has_all(self) -> bool {
        matches!(self, Self::Same | Self::Newer)
    }
}

/// Stand-in for the id of a cluster. Real ones are random.
const UNKNOWN_CLUSTER: u128 = u128::MAX;
