//! Operations on the state of a node that does not run. They do not use the log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::Membership;
use raft_types::Lineage;

use super::Engine;
use super::forget::FORGOTTEN_PER_TICK;
use crate::config::CONFIGURED_ID_MAX;
use crate::machine::StateMachine;
use crate::state::levels::KEPT_CHANGES_LEVEL;
use crate::state::registry::{Registration, Registry};
use crate::types::{LogId, Member, StoredMembership};

impl<S: StateMachine> Engine<S> {
    /// Lets the revisions of an empty state begin after `revision`.
    pub(crate) fn begin_after(&self, revision: u64) -> io::Result<()> {
        self.core.round(|replica, _| {
            replica.head.revision_base = revision;
            Ok(())
        })
    }

    /// Turns the state into that of a new cluster: another id, revisions raised by `revisions`, one member,
    /// and no sessions. Only the nodes at the addresses `awaited` are registered. Returns the last log id.
    pub(crate) fn establish_anew(
        &self,
        cluster: u128,
        revisions: u64,
        (id, member): (u64, Member),
        awaited: &[String],
    ) -> io::Result<LogId> {
        let empty = || io::Error::new(io::ErrorKind::InvalidInput, "nothing was ever applied to this state");
        let last = self.applied().log_id.ok_or_else(empty)?;
        let membership = Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, member)]));
        self.core.round(|replica, sessions| {
            while sessions.session_count() > 0 {
                sessions.expire(0, u64::MAX);
            }
            let head = &mut replica.head;
            head.membership = StoredMembership::new(Some(last), membership.map_err(io::Error::other)?);
            // Later members get their ids from the indexes of later entries.
            let ids = (CONFIGURED_ID_MAX + 1..).take_while(|id| *id <= CONFIGURED_ID_MAX + 1 + last.index);
            let register = |(id, address): (u64, &String)| Registration {
                id,
                address: address.clone(),
                ..Registration::default()
            };
            head.lineage = Lineage::default();
            head.registry = Registry { index: 0, members: ids.zip(awaited).map(register).collect() };
            assert_eq!(head.registry.members.len(), awaited.len(), "the log has an entry for each id");
            (head.cluster, head.revision_base) =
                (Some(cluster), head.revision_base.saturating_add(revisions));
            if let Some(timeline) = &mut head.timeline {
                (timeline.revision, timeline.restored_ms) =
                    (timeline.revision.saturating_add(revisions), head.time_ms);
                timeline.size = None;
                if timeline.level >= KEPT_CHANGES_LEVEL {
                    timeline.restored_revision = Some(timeline.revision);
                }
            }
            replica.unsaved_count += 1;
            Ok(())
        })?;
        self.save().map(|()| last)
    }

    /// Removes all earlier states, so that the present one is the oldest.
    pub(crate) fn forget_history(&self) -> io::Result<()> {
        let mut is_done = false;
        while !is_done {
            is_done = self.core.round(|replica, _| {
                replica.unsaved_count += 1;
                let is_done = replica.forget(None, FORGOTTEN_PER_TICK)? == 0;
                replica.head.timeline.iter_mut().filter(|_| is_done).for_each(|it| it.oldest = it.revision);
                Ok(is_done)
            })?;
        }
        self.save()
    }

    /// Reads all rows and compares them with the state hash. Returns the number of rows.
    pub(crate) fn verify_rows(&self) -> io::Result<u64> {
        let sessions = self.core.sessions.lock();
        self.core.replica().verify(&sessions)
    }
}
