//! Edits of the registrations, on the leader.
//!
//! The leader computes all registrations from its applied state, and proposes them together with the index of that
//! state. The entry has no effect if the members have changed since, so edits need no lock and cannot undo each other.

use raft_types::Roster;
use rpc_core::rpc::codec;
use rpc_core::runtime::Instant;

use crate::command::{Record, Reply, Verdict};
use crate::lifecycle::{Lifecycle, Running};
use crate::outcome::{ChangeError, RosterError};
use crate::state::entry::{EntryContent, Order};
use crate::state::registry::{self, REGISTRY_SIZE_MAX, Registration};
use crate::types::{Proposal, StoredMembership};

/// Registrations that are being edited, with the membership of the same state.
pub(crate) struct Draft {
    pub(crate) members: Vec<Registration>,
    pub(crate) membership: StoredMembership,
}

impl Draft {
    /// Returns the registration with this id. A node without one gets it now.
    pub(crate) fn of_member(&mut self, id: u64) -> Option<&mut Registration> {
        match self.members.iter().position(|member| member.id == id) {
            Some(place) => self.members.get_mut(place),
            None => self.of_node(id).filter(|member| member.id == id),
        }
    }

    /// Returns the registration to which a node belongs. A node of the membership without one gets it now.
    pub(crate) fn of_node(&mut self, node: u64) -> Option<&mut Registration> {
        if !self.members.iter().any(|member| member.has(node)) {
            let address = self.membership.get_node(&node)?.address.clone();
            self.members.push(Registration::of_node(node, address));
        }
        self.members.iter_mut().find(|member| member.has(node))
    }

    /// Returns the members that these registrations describe.
    pub(crate) fn roster(&self) -> Roster {
        registry::roster(&self.membership, &self.members, &[])
    }
}

/// Commits the changes that `change` makes to the registrations, and returns its result. It is called again if the
/// members change in the meantime.
pub(crate) async fn edit<T>(
    lifecycle: &Lifecycle,
    running: &Running,
    deadline: Instant,
    mut change: impl FnMut(&mut Draft) -> Result<T, RosterError>,
) -> Result<T, RosterError> {
    let unfinished = |why: &dyn ToString| ChangeError::Unfinished { step: why.to_string() };
    loop {
        let (seen, membership, registry) = lifecycle.engine.members();
        let mut draft = Draft { members: registry.members.clone(), membership };
        let result = change(&mut draft)?;
        if draft.members == registry.members {
            return Ok(result);
        }
        if codec::encode(&draft.members).map_err(|error| unfinished(&error))?.len() > REGISTRY_SIZE_MAX {
            let reason = format!("the names and URLs of all members exceed {REGISTRY_SIZE_MAX} bytes");
            return Err(RosterError::Invalid { reason });
        }
        let order = Order::Register { seen, members: draft.members };
        let clock_ms = lifecycle.clock_ms(running);
        let entry = EntryContent::encode_order(&order, clock_ms).map_err(|error| unfinished(&error))?;
        let written = running.call(running.raft.client_write(Proposal(entry)));
        // A leader that is deposed after it has appended the entry also fails, so no error is definite.
        let written = lifecycle.runtime.timeout_at(deadline, written).await;
        let written = written.map_err(|_| unfinished(&"registering the member"))?;
        let reply = written.map_err(|error| unfinished(&format!("registering the member: {error}")))?.data;
        if matches!(reply, Reply::Settled(Record { verdict: Verdict::Applied, .. })) {
            return Ok(result);
        }
    }
}
