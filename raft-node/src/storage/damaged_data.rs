//! Facts about damaged data that decide whether a copy from the other members can take its place.

use openraft::EntryPayload;

use super::damage_mark;
use super::identity::Identity;
use super::log::record;
use crate::command::Command;
use crate::disk::{Disk, Files};
use crate::mvcc::StoredRows;
use crate::state::entry::{Action, EntryContent, Order};
use crate::types::{Proposal, StoredMembership};

/// Data that its node cannot repair.
#[derive(Clone, Debug, Default)]
pub struct DamagedData {
    /// Cluster that it belongs to; `None` if that cannot be read.
    pub cluster: Option<u128>,
    /// Addresses of that cluster's members, as far as they can be read. They may include the node's own.
    pub addresses: Vec<String>,
    /// The other members have some of the same damage.
    pub is_widespread: bool,
    /// Its store is intact, and has neither log entries nor a state, as before a node has joined its cluster.
    pub is_blank: bool,
}

impl DamagedData {
    /// Reads what it can from the `files` of a node that does not run, and from its `disk` if that has opened.
    pub fn read(files: &dyn Files, disk: Option<&Disk>) -> Self {
        let mark = damage_mark::read(files);
        let head = disk.and_then(|disk| StoredRows::open(disk).and_then(|rows| rows.head()).ok());
        let of_identity = Identity::read(files).ok().flatten().and_then(|identity| identity.own_cluster());
        let cluster =
            of_identity.or_else(|| head.as_ref()?.cluster).or_else(|| cluster_in_log(disk?)).or(mark.cluster);

        let has_no_state = head.as_ref().is_some_and(|head| head.last_applied.is_none());
        let has_no_log =
            |disk: &Disk| record::read_from(&*disk.store, 0).is_ok_and(|entries| entries.is_empty());
        let membership = head.map(|head| head.membership).unwrap_or_default();
        Self {
            is_blank: has_no_state && disk.is_some_and(has_no_log),
            ..Self::new(cluster, &membership, mark.is_widespread)
        }
    }

    pub(crate) fn new(cluster: Option<u128>, membership: &StoredMembership, is_widespread: bool) -> Self {
        let addresses = membership.nodes().map(|(_, member)| member.address.clone()).collect();
        Self { cluster, addresses, is_widespread, is_blank: false }
    }
}

/// Returns the cluster that the first entries establish. A young one has saved no state yet, and so has purged none.
fn cluster_in_log(disk: &Disk) -> Option<u128> {
    for index in 0..FOUNDING_ENTRIES_MAX {
        let (entry, _) = record::read(&*disk.store, index).ok()?;
        let EntryPayload::Normal(Proposal(bytes)) = entry.payload else { continue };
        match EntryContent::decode(&bytes).ok()?.action {
            Action::Command(Command::Found { cluster, .. }) | Action::Order(Order::Found { cluster, .. }) => {
                return Some(cluster);
            }
            _ => {}
        }
    }
    None
}

/// Number of entries that are searched. Only the first membership and the entries of elections come before the wanted one.
const FOUNDING_ENTRIES_MAX: u64 = 1_024;
