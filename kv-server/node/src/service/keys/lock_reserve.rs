//! Room for the keys of locks and elections in a full index.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv_server_machine::row_key;
use parking_lot::Mutex;
use rpc_core::runtime::Instant;

use super::growth::{Effect, Effects};
use crate::service::Running;

/// Number of candidates of locks and elections that a node admits into a full index.
const RESERVE_COUNT: usize = 4_096;
/// Maximum size in bytes of the key and the value of such a candidate.
const CANDIDATE_SIZE_MAX: u64 = 1_024;
/// Time for which a candidate keeps its slot without a key, because its write may be in flight.
const FLIGHT_TIME: Duration = Duration::from_secs(5);
/// Minimum time between two searches for free slots.
const SWEEP_PAUSE: Duration = Duration::from_secs(1);

/// Reserve of a full index. It counts keys, not the size of the index, which overwrites and writes in flight also raise.
#[derive(Default)]
pub(crate) struct LockReserve(Mutex<Reserved>);

#[derive(Default)]
struct Reserved {
    /// Times of admission, by the key of the row.
    rows: BTreeMap<Bytes, Instant>,
    swept: Option<Instant>,
}

impl LockReserve {
    /// Gives a slot to each new key of a write, if all of them are candidates and fit.
    pub(super) fn admit(&self, running: &Running, branches: &[Effects], now: Instant) -> bool {
        let mut new = Vec::new();
        for (key, effect) in branches.iter().flatten().filter(|(_, effect)| effect.before.is_none()) {
            if !is_candidate(key, effect) {
                return false;
            }
            new.push((row_key(key), now));
        }

        let mut reserved = self.0.lock();
        let is_full = reserved.rows.len() + new.len() > RESERVE_COUNT;
        if is_full && reserved.swept.is_none_or(|swept| now >= swept + SWEEP_PAUSE) {
            reserved.swept = Some(now);
            running.node.look(|rows, _| {
                let newest = rows.span().newest;
                reserved
                    .rows
                    .retain(|row, since| now < *since + FLIGHT_TIME || rows.version(row, newest).is_some());
            });
        }
        if reserved.rows.len() + new.len() > RESERVE_COUNT {
            return false;
        }
        reserved.rows.extend(new);
        true
    }
}

/// Returns whether a key is small and named after its own lease, as in [`kv_client_protocol::api::Candidates`].
fn is_candidate(key: &[u8], effect: &Effect) -> bool {
    effect.lease != 0
        && effect.after.is_some_and(|size| size <= CANDIDATE_SIZE_MAX)
        && key.ends_with(format!("/{:x}", effect.lease).as_bytes())
}
