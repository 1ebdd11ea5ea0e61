//! Callers that wait for the same lock. Only the first few are candidates in the store, because each candidate renews a
//! lease and reads all others. The rest wait here, in order and at no cost.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of candidates of one client that wait for one name.
const CANDIDATES_MAX: usize = 8;

/// Lobbies of a client, by the name of their lock.
#[derive(Debug, Default)]
pub(crate) struct Lobbies(Mutex<BTreeMap<Bytes, Lobby>>);

#[derive(Debug)]
struct Lobby {
    candidacies: Arc<Semaphore>,
    tickets: usize,
}

/// Place of a caller in a lobby, and then among the candidates.
pub(crate) struct Ticket<'a> {
    lobbies: &'a Lobbies,
    name: &'a Bytes,
    candidacy: Option<OwnedSemaphorePermit>,
}

impl Lobbies {
    /// Waits until the caller may become a candidate.
    pub(crate) async fn pass<'a>(&'a self, name: &'a Bytes) -> Ticket<'a> {
        let candidacies = {
            let mut lobbies = self.lock();
            let empty = || Lobby { candidacies: Arc::new(Semaphore::new(CANDIDATES_MAX)), tickets: 0 };
            let lobby = lobbies.entry(name.clone()).or_insert_with(empty);
            lobby.tickets += 1;
            Arc::clone(&lobby.candidacies)
        };
        // Made before the wait, so that a caller that gives up leaves the lobby too.
        let mut ticket = Ticket { lobbies: self, name, candidacy: None };
        ticket.candidacy = candidacies.acquire_owned().await.ok();
        ticket
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Bytes, Lobby>> {
        self.0.lock()
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut lobbies = self.lobbies.lock();
        let lobby = lobbies.get_mut(self.name).expect("a lobby exists as long as its tickets");
        lobby.tickets -= 1;
        if lobby.tickets == 0 {
            lobbies.remove(self.name);
        }
    }
}
