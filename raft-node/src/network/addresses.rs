//! Current addresses of members that no longer answer at their address in the replicated membership, such as
//! containers with new IP addresses and moved machines.
//!
//! Each message names its target node and cluster. A wrong address therefore costs only time.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};

/// Members that were found at another address, by incarnation.
#[derive(Debug, Default)]
pub(crate) struct Addresses(Mutex<BTreeMap<u128, Moved>>);

/// Member that answered at an address other than its own in the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Moved {
    /// Address at which the member answered.
    pub(crate) address: String,
    /// The member or an operator has named this address in the place of the one in the membership. Only such an
    /// address is stored: any other may be the outdated name of another member.
    pub(crate) is_only: bool,
}

impl Addresses {
    /// Returns the address at which to call the member of `incarnation`. `written` is its address in the
    /// membership.
    pub(crate) fn of(&self, incarnation: u128, written: &str) -> String {
        self.lock().get(&incarnation).map_or_else(|| written.to_owned(), |moved| moved.address.clone())
    }

    /// Records that the member of `incarnation` answered at `address`, which is not its address in the
    /// membership.
    pub(crate) fn seen_at(&self, incarnation: u128, address: String) {
        let mut members = self.lock();
        if members.get(&incarnation).is_none_or(|moved| moved.address != address) {
            members.insert(incarnation, Moved { address, is_only: false });
        }
    }

    /// Records that the member of `incarnation` answers at `address`, and no longer at its address in the
    /// membership.
    pub(crate) fn seen_only_at(&self, incarnation: u128, address: String) {
        self.lock().insert(incarnation, Moved { address, is_only: true });
    }

    /// Records that the membership now has the address at which the member of `incarnation` was found.
    pub(crate) fn confirm(&self, incarnation: u128) {
        if let Some(moved) = self.lock().get_mut(&incarnation) {
            moved.is_only = false;
        }
    }

    /// Returns the address of the member of `incarnation` if it answers only there.
    pub(crate) fn only(&self, incarnation: u128) -> Option<String> {
        self.lock().get(&incarnation).filter(|moved| moved.is_only).map(|moved| moved.address.clone())
    }

    /// Returns the address at which the member of `incarnation` was found, if it differs from the one in the
    /// membership.
    pub(crate) fn moved(&self, incarnation: u128) -> Option<String> {
        self.lock().get(&incarnation).map(|moved| moved.address.clone())
    }

    /// Removes the record of a member that answers at its address in the membership again, or was removed.
    pub(crate) fn forget(&self, incarnation: u128) {
        self.lock().remove(&incarnation);
    }

    /// As [`Addresses::forget`], but keeps an address that is about to be stored.
    pub(crate) fn forget_unless_only(&self, incarnation: u128) {
        self.lock().retain(|known, moved| *known != incarnation || moved.is_only);
    }

    /// Returns all records.
    pub(crate) fn all(&self) -> BTreeMap<u128, Moved> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u128, Moved>> {
        self.0.lock()
    }
}
