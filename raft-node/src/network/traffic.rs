//! Traffic with each other member, for operators.
//!
//! The transport already counts bytes and measures round trips for each connection. Samples add these up by member, so
//! that a message costs nothing more unless it fails.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::endpoint::ConnId;
use rpc_core::peer::PeerInfo;

use crate::observe::measure::MemberTraffic;

/// Traffic since the start.
#[derive(Default)]
pub(crate) struct Traffic(Mutex<Totals>);

#[derive(Default)]
struct Totals {
    members: BTreeMap<u64, MemberTraffic>,
    /// Counters of the members' connections at the last sample. They are included in `members`.
    counted: BTreeMap<ConnId, ByteCounts>,
}

#[derive(Clone, Copy, Default)]
struct ByteCounts {
    sent: u64,
    received: u64,
}

impl Traffic {
    /// Counts a message that `member` did not answer.
    pub(super) fn count_unanswered(&self, member: u64) {
        self.lock().members.entry(member).or_default().unanswered += 1;
    }

    /// Adds the traffic of `connections` since the last sample. `members` has the ids of all other members, with their
    /// addresses if these are known. Earlier members are forgotten.
    pub(super) fn sample(&self, members: &BTreeMap<u64, Option<SocketAddr>>, connections: &[PeerInfo]) {
        let totals = &mut *self.lock();
        totals.members.retain(|id, _| members.contains_key(id));
        totals.counted.retain(|id, _| connections.iter().any(|it| it.connection == *id));
        for (id, address) in members {
            let traffic = totals.members.entry(*id).or_default();
            for connection in connections.iter().filter(|it| Some(it.address) == *address) {
                let now = ByteCounts { sent: connection.bytes_sent, received: connection.bytes_received };
                let before = totals.counted.insert(connection.connection, now).unwrap_or_default();
                traffic.bytes_sent += now.sent.saturating_sub(before.sent);
                traffic.bytes_received += now.received.saturating_sub(before.received);
                // The estimate of a silent connection is old.
                if connection.established && now.received > before.received {
                    traffic.round_trips.record(connection.rtt);
                }
            }
        }
    }

    /// Returns the traffic by member.
    pub(crate) fn read(&self) -> BTreeMap<u64, MemberTraffic> {
        self.lock().members.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Totals> {
        self.0.lock()
    }
}
