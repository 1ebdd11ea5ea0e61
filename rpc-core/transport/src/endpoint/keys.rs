//! Keys of an endpoint, and the move of its connections from an old key to a new one (rpc-core/PROTOCOL.md, section 3.9).

use std::time::Duration;

use rpc_core_runtime::Instant;

use super::{ConnId, Endpoint, Event, LEAVING_MAX};
use crate::security::{KeyId, KeySet, ResetKey, Security};
use crate::wire::close;

/// Keys of an endpoint, as its [`Security`] had them when it was last asked.
pub(super) struct HeldKeys {
    pub(super) securities: KeySet<Security>,
    /// Further protections that are accepted, but not offered.
    pub(super) further: Vec<Security>,
    pub(super) resets: KeySet<Option<ResetKey>>,
    /// For connections in the mode of clients without the shared key, whose ids are odd. All others are even then.
    pub(super) client_resets: KeySet<Option<ResetKey>>,
    version: u64,
    /// Time at which the endpoint took these keys.
    since: Instant,
    /// Earliest time at which further peers are asked to leave the old key.
    next_round: Instant,
}

impl HeldKeys {
    pub(super) fn of(security: &Security, now: Instant) -> Self {
        // Read before the keys: a change in between is then noticed again.
        let version = security.version();
        let securities = security.present();
        Self {
            resets: securities.map(Security::reset_key),
            client_resets: securities.map(Security::client_reset_key),
            securities,
            further: security.further(),
            version,
            since: now,
            next_round: now,
        }
    }

    /// Returns whether clients without the shared key are accepted.
    pub(super) const fn accepts_clients(&self) -> bool {
        self.client_resets.oldest().is_some()
    }

    fn has(&self, key: Option<KeyId>) -> bool {
        self.securities.iter().any(|security| security.key_id() == key)
    }
}

impl Endpoint {
    /// Returns whether the keys were replaced since the endpoint took them.
    #[inline]
    pub(super) fn has_outdated_keys(&self) -> bool {
        self.security.version() != self.keys.version
    }

    /// Takes replaced keys, and moves connections on to the new key.
    #[inline]
    pub(super) fn follow_keys(&mut self, now: Instant) {
        if self.has_outdated_keys() {
            self.take_keys(now);
        }
        if self.keys.securities.has_two() && self.keys.next_round <= now {
            self.ask_to_leave_old_key(now);
        }
    }

    fn take_keys(&mut self, now: Instant) {
        let before = std::mem::replace(&mut self.keys, HeldKeys::of(&self.security, now));
        let has_new_key = !before.has(self.keys.securities.newest().key_id());
        for id in self.ids() {
            let Some(slot) = self.conns.get(&id.0).filter(|slot| !slot.conn.is_over()) else { continue };
            let is_used = |security: &Security| security.key_id() == slot.conn.key;
            let is_valid = match slot.inbound {
                true => self.keys.securities.iter().chain(&self.keys.further).any(is_used),
                false => {
                    let routed = self.security.routed(slot.conn.remote);
                    routed.as_ref().unwrap_or(&self.keys.securities).iter().any(is_used)
                }
            };
            if !is_valid {
                self.close(now, id, close::NORMAL, "the key of this connection is no longer valid");
            } else if has_new_key && slot.conn.is_initiator() {
                // Open calls go on. The layer above makes the next one on a new connection, which offers the new key.
                self.events.push_back(Event::Draining { conn: id });
            }
        }
    }

    /// Asks some peers that connected with the old key to connect again. Only that shows whether they have the new one.
    fn ask_to_leave_old_key(&mut self, now: Instant) {
        self.keys.next_round = now + ROUND_INTERVAL;
        let old = self.keys.securities.oldest().key_id();
        // A peer with both keys connects with the old one if the INIT with the new one is lost or late. So each peer is asked
        // again after a while.
        let is_due = |start: Instant| start < self.keys.since || now - start >= ASK_AGAIN_AFTER;
        let mut asked = Vec::new();
        for (id, slot) in &self.conns {
            if asked.len() >= ROUND_SIZE || self.leaving + asked.len() >= LEAVING_MAX {
                break;
            }
            let conn = &slot.conn;
            if slot.inbound && conn.is_established() && conn.key == old && is_due(conn.start()) {
                asked.push(ConnId(*id));
            }
        }
        for id in asked {
            self.ask_to_leave(now, id);
        }
    }
}

/// Time between two rounds in which peers are asked to connect again.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// Peers that are asked in one round. Thousands of handshakes at once would delay all calls.
const ROUND_SIZE: usize = 50;
/// Age at which a connection with the old key is asked again.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(10);
