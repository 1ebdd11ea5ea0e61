//! Devices between simulated sockets: NAT that keeps stale entries, cards that drop batches, and firewalls that fail sends.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use super::NodeNumber;

/// Time after its last datagram at which a NAT entry expires, as in Linux for one that gets no answers.
const ENTRY_LIFETIME_NS: u64 = 30_000_000_000;
/// Inner addresses are taken from 198.19.0.0/16 (RFC 2544).
const INNER_BASE: Ipv4Addr = Ipv4Addr::new(198, 19, 0, 0);

/// Number of sends that middleboxes have hit.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MiddleboxHits {
    /// Sent to an address that a machine has had before.
    pub stale: u64,
    /// Batches that were dropped.
    pub batches: u64,
    /// Failed with an error.
    pub failed: u64,
}

#[derive(Default)]
pub(super) struct Middleboxes {
    /// Present inner address of each socket that is behind a virtual one.
    inner: BTreeMap<SocketAddr, SocketAddr>,
    inner_count: u32,
    /// By source and destination. They are also kept for sockets that are not behind a virtual address yet.
    entries: BTreeMap<(SocketAddr, SocketAddr), Entry>,
    /// By source and destination: socket that gets the datagrams instead.
    misled: BTreeMap<(SocketAddr, SocketAddr), SocketAddr>,
    pub(super) dropping_batches: BTreeSet<NodeNumber>,
    pub(super) failing_sends: BTreeSet<NodeNumber>,
    pub(super) hits: MiddleboxHits,
}

/// NAT entry. The first datagram of a flow decides where all of them go.
#[derive(Clone, Copy)]
struct Entry {
    target: SocketAddr,
    used_ns: u64,
}

impl Entry {
    const fn is_live(self, now_ns: u64) -> bool {
        now_ns - self.used_ns < ENTRY_LIFETIME_NS
    }
}

impl Middleboxes {
    /// Gives the socket at `address` a new inner address. Entries that lead to it become stale.
    pub(super) fn recreate(&mut self, now_ns: u64, address: SocketAddr) {
        self.entries.retain(|_, entry| entry.is_live(now_ns));
        self.inner_count += 1;
        let ip = Ipv4Addr::from_bits(INNER_BASE.to_bits() + self.inner_count);
        self.inner.insert(address, (ip, address.port()).into());
    }

    pub(super) fn mislead(&mut self, source: SocketAddr, destination: SocketAddr, other: SocketAddr) {
        self.misled.insert((source, destination), other);
    }

    /// Passes a datagram of the socket at `sender`. Returns the source that its receiver sees, and the address of the receiver's
    /// socket; `None` if a stale entry swallows it.
    pub(super) fn route(
        &mut self,
        now_ns: u64,
        sender: SocketAddr,
        destination: SocketAddr,
    ) -> Option<(SocketAddr, SocketAddr)> {
        if let Some(other) = self.misled.get(&(sender, destination)) {
            return Some((masked(sender), *other));
        }
        let is_answer = |((source, _), other): &(&(SocketAddr, SocketAddr), &SocketAddr)| {
            masked(*source) == destination && **other == sender
        };
        if let Some(((source, called), _)) = self.misled.iter().find(is_answer) {
            return Some((*called, *source));
        }
        let own = self.inner_of(sender);
        // An answer appears to come from the address that was called.
        let called = self.entries.get_mut(&(destination, sender));
        let source = match called.filter(|entry| entry.target == own && entry.is_live(now_ns)) {
            Some(entry) => {
                entry.used_ns = now_ns;
                sender
            }
            None => own,
        };
        if let Some((receiver, _)) = self.inner.iter().find(|(_, inner)| **inner == destination) {
            return Some((source, *receiver));
        }
        let fresh = Entry { target: self.inner_of(destination), used_ns: now_ns };
        let entry = self.entries.entry((source, destination)).or_insert(fresh);
        *entry = if entry.is_live(now_ns) { Entry { used_ns: now_ns, ..*entry } } else { fresh };
        if entry.target != fresh.target {
            self.hits.stale += 1;
            return None;
        }
        Some((source, destination))
    }

    fn inner_of(&self, address: SocketAddr) -> SocketAddr {
        self.inner.get(&address).copied().unwrap_or(address)
    }
}

/// Returns the address from which a misled flow comes. Its receiver may have another flow with the same source.
fn masked(source: SocketAddr) -> SocketAddr {
    (INNER_BASE, source.port()).into()
}
