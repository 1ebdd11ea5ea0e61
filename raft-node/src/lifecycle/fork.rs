//! Compares this node's committed log with that of another member, by [`Witness`] and by lineage.

use raft_types::{Descent, Tip};

use super::{Lifecycle, Running};
use crate::bootstrap::introduction::Introduction;
use crate::consensus::old_copy::LogPosition;
use crate::consensus::witness::Witness;
use crate::plant;

impl Lifecycle {
    /// Returns the newest entry that this node knows to be committed.
    pub(super) fn witness(&self) -> Witness {
        let applied = self.engine.applied().log_id;
        // After a crash, the state lacks entries that the log knows to be committed.
        let committed = LogPosition::from(self.log.bounds().committed.max(applied));
        let logged = self.logged(committed.index()).filter(|entry| entry.position == committed);
        logged.unwrap_or_else(|| Witness::at(applied))
    }

    pub(super) fn last_entry(&self) -> Option<Witness> {
        self.logged(self.log.bounds().last?.index)
    }

    /// Returns whether `other` is a member of this cluster that is proven to have committed another log. Often only
    /// one of the two has the proof, so answers carry the result.
    pub(super) fn is_apart_from(&self, other: &Introduction) -> bool {
        let own = self.identity();
        let is_mate = own.cluster.is_some()
            && other.cluster == own.cluster
            && other.name.incarnation != own.incarnation;
        if !is_mate || other.is_too_old() || plant::FORK_IGNORED.is_planted() {
            return false;
        }
        let info = &other.info;
        // A node that is up to date with its leader has all that was committed before its start.
        let has_leader_forgotten =
            self.hears_leader() && other.memory.of(own.incarnation) > self.progress().last;
        info.is_apart
            || has_leader_forgotten
            || self.contradicts(info.witness)
            || info.last_entry.is_some_and(|theirs| self.has_namesake(theirs))
            || info.last_entry.is_some_and(|theirs| self.has_forgotten(theirs.position))
            || info.last_entry.is_some_and(|theirs| self.is_overruled_by(theirs.position))
            || info.tip.is_some_and(|theirs| self.has_bypassed(theirs))
    }

    /// Returns whether `theirs` claims to be an entry that this leader has made, and lies beyond its log. An earlier
    /// life of this folder has then led in the same term.
    fn has_forgotten(&self, theirs: LogPosition) -> bool {
        let last = self.progress().last;
        let is_own =
            self.running().and_then(Running::led_term) == Some(theirs.0) && theirs.1 == self.identity().id;
        is_own && theirs > last
    }

    /// Returns whether `theirs` comes from a later leader that lacked an entry which is committed here. It could win an election.
    fn is_overruled_by(&self, theirs: LogPosition) -> bool {
        // The vote is read last, because the proof needs one that is at least as new as the commit.
        let committed = self.witness().position;
        theirs.overrules(committed, self.progress().vote)
    }

    /// Returns whether this state has reached the index of `theirs` without applying that command. Unlike a witness,
    /// this needs neither log to have the other's entries.
    fn has_bypassed(&self, theirs: Tip) -> bool {
        let head = self.engine.head();
        let has_reached = head.last_applied.is_some_and(|last| last.index >= theirs.index);
        has_reached && head.lineage.descent_of(theirs) == Descent::Foreign
    }

    /// Returns whether this log has another entry with the same id. Raft would take them for equal, committed or not.
    fn has_namesake(&self, theirs: Witness) -> bool {
        self.logged(theirs.position.index())
            .is_some_and(|own| own.position == theirs.position && own.contradicts(theirs))
    }

    fn contradicts(&self, theirs: Witness) -> bool {
        let newest = self.witness();
        if newest.contradicts(theirs) || Witness::at(self.log.bounds().purged).contradicts(theirs) {
            return true;
        }
        // While a snapshot replaces the log, that log may still have entries that were never committed.
        let is_committed = newest.digest.is_some() && theirs.position.index() < newest.position.index();
        is_committed && self.logged(theirs.position.index()).is_some_and(|own| own.contradicts(theirs))
    }

    fn logged(&self, index: u64) -> Option<Witness> {
        // An entry that cannot be read proves nothing. Raft reports it if it needs that entry.
        self.log.entries(&(index..=index), 0).ok()?.first().map(Witness::of)
    }
}
