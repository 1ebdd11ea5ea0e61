//! Sessions of users who connect with keys of their own.
//!
//! The ids of sessions are easy to guess, and whoever may use a session can roll back its writes. So the nonce in the
//! session table names the user, and each request that names a session is checked against it:
//! ```text
//! hash of the name u64 | hash of the name and the client's nonce u64
//! ```
//! Clients with the cluster's key may use all sessions.

use std::collections::BTreeMap;

use kv_client_protocol::api::KvError;
use parking_lot::Mutex;
use raft_node::machine::VersionsRead;
use raft_node::outcome::Consistency;
use ring::digest::{Context, SHA256};
use rpc_core::runtime::Instant;

use crate::replica::refusal;
use crate::service::Running;
use crate::service::admit::admitted::Admitted;
use crate::types::Error;

/// Owners of the sessions that were looked up: the first half of their nonces. They never change, and ids are never
/// used again.
#[derive(Default)]
pub(crate) struct Owners(Mutex<BTreeMap<u64, u64>>);

impl Owners {
    /// Checks that a session belongs to the client of a request, if that is a user with its own key.
    ///
    /// # Errors
    /// As [`Owners::check`].
    pub(crate) async fn check_request(&self, admitted: &Admitted<'_>, session: u64) -> Result<(), Error> {
        match admitted.access.direct_user() {
            Some(user) => self.check(admitted.running, user, session, admitted.deadline).await,
            None => Ok(()),
        }
    }

    /// Checks that a session belongs to a user.
    ///
    /// # Errors
    /// [`KvError::SessionExpired`] if there is no such session, and [`Error::Auth`] if it is another one's.
    async fn check(
        &self,
        running: &Running,
        user: &str,
        session: u64,
        deadline: Instant,
    ) -> Result<(), Error> {
        let known = self.0.lock().get(&session).copied();
        let owner = match known.or_else(|| find(running, session)) {
            Some(owner) => owner,
            None => {
                // This node may not have applied the entry that opened the session.
                let newest = |rows: &dyn VersionsRead| Ok(rows.span().newest);
                let read = running.node.read_versions(Consistency::Linearizable, deadline, newest).await;
                read.map_err(|error| refusal::of_read(error, &running.node))?;
                find(running, session).ok_or(KvError::SessionExpired)?
            }
        };
        if known.is_none() {
            let mut known = self.0.lock();
            if known.len() >= KNOWN_MAX {
                known.clear();
            }
            known.insert(session, owner);
        }
        if owner == hash(&[user.as_bytes()]) {
            return Ok(());
        }
        Err(Error::denied(format!("the session {session} is not one of `{user}`")))
    }
}

/// Returns the nonce for the session table with which a user opens a session.
pub(crate) fn nonce(user: &str, nonce: u128) -> u128 {
    let user = user.as_bytes();
    let unique = hash(&[&(user.len() as u64).to_be_bytes(), user, &nonce.to_be_bytes()]);
    u128::from(hash(&[user])) << 64 | u128::from(unique)
}

fn find(running: &Running, session: u64) -> Option<u64> {
    running.node.session_nonce(session).map(|nonce| (nonce >> 64) as u64)
}

/// Returns the first 8 bytes of the SHA-256 hash.
fn hash(parts: &[&[u8]]) -> u64 {
    let mut context = Context::new(&SHA256);
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

/// Maximum number of sessions whose owners are remembered.
const KNOWN_MAX: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of different versions must agree.
    #[test]
    fn a_nonce_names_its_user_and_stays_unique() {
        // printf alice | sha256sum
        assert_eq!(hash(&[b"alice"]), 0x2bd8_06c9_7f0e_00af);
        let all = [nonce("alice", 1), nonce("alice", 2), nonce("bob", 1)];
        assert_eq!(all.map(|nonce| (nonce >> 64) as u64 == hash(&[b"alice"])), [true, true, false]);
        assert!(all[0] != all[1] && all[0] as u64 != all[2] as u64);
    }
}
