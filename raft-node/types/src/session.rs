//! Sessions of one writer: a client, or a node that writes for its callers. They assign (session, sequence) to each write.
//!
//! Writes of many tasks share a session. Another one is opened only when the window of the first is full,
//! because a write with an unknown outcome holds its floor back and must stay resolvable.
//!
//! The servers remove a session some time after its last use. If a session was unused for half that time, it
//! is renewed before the next write: opening it again with the same nonce counts as a use. Therefore no write
//! is sent in a session that may expire in the meantime, and a new token is valid for at least half a
//! lifetime.

mod sequences;

use std::time::Duration;

use rpc_core::runtime::BootTime;

use self::sequences::Sequences;
pub use self::sequences::{SEQUENCE_WINDOW, WriteEnd};
use crate::numbering::Numbering;
use crate::token::Token;

/// Maximum number of sessions of one client. When all are full, the oldest one that is held back only by
/// unknown writes is dropped here. It stays open on the servers, so its tokens stay valid. If there is none,
/// writes wait.
const SESSIONS_MAX: usize = 8;

/// Sessions of one client.
#[derive(Debug, Default)]
pub struct Sessions {
    open: Vec<Session>,
    /// Nonce of an open request whose outcome is unknown. A repeated request with the same nonce returns the
    /// same session.
    nonce: Option<u128>,
}

#[derive(Debug)]
struct Session {
    id: SessionId,
    /// Nonce with which the session was opened.
    nonce: u128,
    lifetime: Duration,
    /// Start time of the last use that the servers confirmed.
    used: BootTime,
    sequences: Sequences,
    /// A token has left the client, so another process may still ask for the outcome.
    has_shared_token: bool,
}

/// Permanent identification of a session. Ids are unique only within one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId {
    /// Cluster of the session.
    pub cluster: u128,
    /// Id of the session in its cluster.
    pub session: u64,
}

/// Error if no session has space for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Full {
    /// Open another session, or renew an idle one.
    Open,
    /// The maximum number of sessions is open. Wait until a write is settled.
    Wait,
}

impl Sessions {
    /// Returns a sequence for a write, from the first session that has space and is not idle `now`. `random` must be
    /// drawn for this write, so that no copy of the process has the same.
    pub fn reserve(&mut self, now: BootTime, random: u64) -> Result<(SessionId, u64), Full> {
        for session in self.open.iter_mut().filter(|session| !session.is_idle(now)) {
            if let Some(sequence) = session.sequences.reserve(random) {
                return Ok((session.id, sequence));
            }
        }
        Err(self.make_room(now))
    }

    /// Checks that [`Sessions::reserve`] would return a sequence `now`.
    pub fn check_room(&mut self, now: BootTime) -> Result<(), Full> {
        if self.open.iter().any(|session| !session.is_idle(now) && session.sequences.has_room()) {
            return Ok(());
        }
        Err(self.make_room(now))
    }

    /// Returns what a write must do that has found no space. Drops a session if that allows another one.
    fn make_room(&mut self, now: BootTime) -> Full {
        if self.open.len() < SESSIONS_MAX || self.open.iter().any(|session| session.is_idle(now)) {
            return Full::Open;
        }
        let Some(held_back) = self.open.iter().position(|session| session.sequences.is_held_back()) else {
            return Full::Wait;
        };
        self.open.remove(held_back);
        Full::Open
    }

    /// Returns the nonce for opening a session: that of an idle session, which is thereby renewed, or a new
    /// one.
    pub fn nonce(&mut self, now: BootTime, draw: impl FnOnce() -> u128) -> u128 {
        let idle = self.open.iter().find(|session| session.is_idle(now));
        idle.map_or_else(|| *self.nonce.get_or_insert_with(draw), |idle| idle.nonce)
    }

    /// Adds or renews the session that the servers returned for `nonce`. The request was sent at time `asked`.
    pub fn add(&mut self, nonce: u128, id: SessionId, lifetime: Duration, asked: BootTime) {
        if self.nonce == Some(nonce) {
            self.nonce = None;
        } else if let Some(index) = self.open.iter().position(|session| session.nonce == nonce) {
            let idle = &mut self.open[index];
            if idle.id == id {
                (idle.lifetime, idle.used) = (lifetime, asked);
                return;
            }
            // The earlier session had expired, and this is a new one.
            self.open.remove(index);
        } else {
            // The session was dropped while it was being renewed. Its used sequences are no longer known.
            return;
        }
        self.open.push(Session {
            id,
            nonce,
            lifetime,
            used: asked,
            sequences: Sequences::new(Numbering::of(id.session)),
            has_shared_token: false,
        });
    }

    /// Removes a session that no longer exists on the servers, or that a copy of this process uses.
    pub fn forget(&mut self, id: SessionId) {
        self.open.retain(|session| session.id != id);
    }

    /// Returns the floor to send with a request of this session, or 0 if it does not belong to this client.
    pub fn floor(&self, id: SessionId) -> u64 {
        self.find(id).map_or(0, |session| session.sequences.floor())
    }

    /// Returns the token of a write in this session. It expires by the wall clock, which shows `wall_ms` now.
    pub fn token(&self, id: SessionId, sequence: u64, now: BootTime, wall_ms: u64) -> Token {
        let left = |session: &Session| session.lifetime.saturating_sub(now.since(session.used));
        let left_ms = self.find(id).map_or(0, |session| left(session).as_millis() as u64);
        let expires_ms = wall_ms.saturating_add(left_ms);
        Token { cluster: id.cluster, session: id.session, sequence, expires_ms }
    }

    /// Records the end of a write.
    pub fn end(&mut self, id: SessionId, sequence: u64, end: WriteEnd) {
        if let Some(session) = self.find_mut(id) {
            session.sequences.end(sequence, end);
        }
    }

    /// Records that the servers have answered a write of the session that started at time `begun`.
    pub fn used(&mut self, id: SessionId, begun: BootTime) {
        if let Some(session) = self.find_mut(id) {
            session.used = begun;
        }
    }

    /// Removes all sessions. Returns those whose writes are all settled, which may be closed.
    pub fn take_settled(&mut self) -> Vec<SessionId> {
        let sessions = std::mem::take(&mut self.open);
        let settled = sessions.into_iter().filter(|session| session.sequences.is_settled());
        settled.map(|session| session.id).collect()
    }

    /// Records that a token of a session has left the client.
    pub fn note_shared_token(&mut self, id: SessionId) {
        if let Some(session) = self.find_mut(id) {
            session.has_shared_token = true;
        }
    }

    /// As [`Sessions::take_settled`], without the sessions whose tokens have left the client.
    pub fn take_private(&mut self) -> Vec<SessionId> {
        self.open.retain(|session| !session.has_shared_token);
        self.take_settled()
    }

    fn find_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.open.iter_mut().find(|session| session.id == id)
    }

    fn find(&self, id: SessionId) -> Option<&Session> {
        self.open.iter().find(|session| session.id == id)
    }
}

impl Session {
    /// Returns whether the session was unused for so long that it must be renewed before its next use.
    fn is_idle(&self, now: BootTime) -> bool {
        now.since(self.used) > (self.lifetime / 2).max(IDLE_MIN)
    }
}

/// Minimum time after which a session is renewed. It is much longer than opening one takes.
const IDLE_MIN: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;

    fn at(ms: u64) -> BootTime {
        BootTime::new(Duration::from_millis(ms))
    }

    const LIFETIME: Duration = Duration::from_millis(MINUTE);

    fn opened(session: u64) -> SessionId {
        SessionId { cluster: 1, session }
    }

    /// Opens a session with a different nonce for each id.
    fn open(sessions: &mut Sessions, session: u64, ms: u64) {
        let nonce = sessions.nonce(at(ms), || u128::from(session));
        sessions.add(nonce, opened(session), LIFETIME, at(ms));
    }

    #[test]
    fn a_full_window_opens_another_session_and_at_last_waits() {
        let mut sessions = Sessions::default();
        for session in 1..=SESSIONS_MAX as u64 {
            assert_eq!(sessions.reserve(at(0), 0), Err(Full::Open));
            open(&mut sessions, session, 0);
            for sequence in 1..=SEQUENCE_WINDOW {
                assert_eq!(sessions.reserve(at(0), 0), Ok((SessionId { cluster: 1, session }, sequence)));
            }
        }
        assert_eq!(sessions.reserve(at(0), 0), Err(Full::Wait));
        sessions.end(SessionId { cluster: 1, session: 3 }, 1, WriteEnd::Recorded);
        assert_eq!(sessions.reserve(at(0), 0).unwrap().0.session, 3);
    }

    #[test]
    fn a_session_held_back_by_an_unknown_write_makes_room_but_is_not_closed() {
        let mut sessions = Sessions::default();
        for session in 1..=SESSIONS_MAX as u64 {
            assert_eq!(sessions.reserve(at(0), 0), Err(Full::Open));
            open(&mut sessions, session, 0);
            for sequence in 1..=SEQUENCE_WINDOW {
                let (id, _) = sessions.reserve(at(0), 0).unwrap();
                sessions.end(
                    id,
                    sequence,
                    if sequence == 1 { WriteEnd::Unknown } else { WriteEnd::Recorded },
                );
            }
        }
        assert_eq!(sessions.reserve(at(0), 0), Err(Full::Open));
        open(&mut sessions, 99, 0);
        assert_eq!(sessions.reserve(at(0), 0).unwrap().0.session, 99);
        sessions.end(SessionId { cluster: 1, session: 99 }, 1, WriteEnd::Recorded);
        let settled = sessions.take_settled();
        assert_eq!(settled, [SessionId { cluster: 1, session: 99 }], "the others have unknown writes");
    }

    #[test]
    fn the_nonce_stays_until_a_session_is_open() {
        let mut sessions = Sessions::default();
        assert_eq!(sessions.nonce(at(0), || 7), 7);
        assert_eq!(sessions.nonce(at(0), || 8), 7);
        sessions.add(7, opened(1), LIFETIME, at(0));
        assert_eq!(sessions.nonce(at(0), || 9), 9);
    }

    #[test]
    fn an_idle_session_is_renewed_and_goes_on_with_its_numbers() {
        let mut sessions = Sessions::default();
        open(&mut sessions, 5, 0);
        let (id, _) = sessions.reserve(at(MINUTE / 2), 0).unwrap();
        assert_eq!(sessions.reserve(at(MINUTE / 2 + 1), 0), Err(Full::Open));
        open(&mut sessions, 5, MINUTE);
        assert_eq!(sessions.reserve(at(MINUTE), 0), Ok((id, 2)));

        // The session had expired nevertheless. The new one starts at sequence 1.
        let nonce = sessions.nonce(at(2 * MINUTE), || 0);
        assert_eq!(nonce, 5);
        sessions.add(nonce, opened(6), LIFETIME, at(2 * MINUTE));
        assert_eq!(sessions.reserve(at(2 * MINUTE), 0), Ok((SessionId { session: 6, ..id }, 1)));
    }

    #[test]
    fn a_session_that_was_given_up_while_it_was_renewed_is_not_used_again() {
        let mut sessions = Sessions::default();
        open(&mut sessions, 5, 0);
        let (id, _) = sessions.reserve(at(0), 0).unwrap();
        let nonce = sessions.nonce(at(MINUTE), || 0);
        sessions.forget(id);
        sessions.add(nonce, opened(5), LIFETIME, at(MINUTE));
        assert_eq!(sessions.reserve(at(MINUTE), 0), Err(Full::Open), "its number 1 was used");
    }

    #[test]
    fn a_token_expires_a_lifetime_after_the_last_use_that_is_certain() {
        let mut sessions = Sessions::default();
        open(&mut sessions, 5, 10_000);
        let (id, sequence) = sessions.reserve(at(10_000), 0).unwrap();
        let token = Token { cluster: 1, session: 5, sequence: 1, expires_ms: 70_000 };
        assert_eq!(sessions.token(id, sequence, at(10_000), 10_000), token);
        sessions.used(id, at(10_500));
        // The wall clock was corrected by an hour since.
        let token = Token { expires_ms: 3_670_500, ..token };
        assert_eq!(sessions.token(id, sequence, at(40_500), 3_640_500), token);
    }
}
