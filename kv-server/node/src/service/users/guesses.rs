//! Pauses after wrong passwords. They slow down the host that guesses, not the user.
//!
//! The attempts of one host for one name take turns, and one that does not end as right keeps the turn for a while.
//! A wrong password that is only repeated is no guess: that is a program with an outdated configuration, and it must not
//! hold up the other programs of its host.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use kv_client_protocol::api::KvError;
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Keyed hash of a name, a password, and the stored hash that it was compared with.
pub(super) type Fingerprint = [u8; 32];

/// Attempts with passwords at this node.
#[derive(Default)]
pub(super) struct Guesses(Mutex<Tables>);

#[derive(Default)]
struct Tables {
    /// Permits for the hashes of each host. Each open attempt has a reference to them.
    hosts: BTreeMap<IpAddr, Arc<Semaphore>>,
    queues: BTreeMap<(IpAddr, String), Arc<Queue>>,
}

/// Attempts of one host for one name. Each open one has a reference to this.
struct Queue {
    /// One permit, for the attempt that is being checked.
    turn: Arc<Semaphore>,
    failures: Mutex<Failures>,
}

#[derive(Default)]
struct Failures {
    /// Number of attempts since the last right one.
    in_a_row: u32,
    /// Last wrong passwords.
    wrong: VecDeque<Fingerprint>,
}

/// Attempt that has its turn. It counts as wrong unless [`Attempt::right`] ends it, because a client that gives up early
/// has already learned that its password is not one that the node accepts at once.
pub(super) struct Attempt {
    runtime: Runtime,
    queue: Arc<Queue>,
    /// `None` after a right password.
    turn: Option<OwnedSemaphorePermit>,
    /// Permits for the hashes of the host. They keep it from filling the queue for those of the node.
    pub(super) hashes: Arc<Semaphore>,
}

impl Guesses {
    /// Waits for the turn of an attempt. Returns `None` if this host has tried the password before, and it was wrong.
    ///
    /// # Errors
    /// [`KvError::Busy`] if too many attempts of the host are open, or if the turn did not come in time.
    pub(super) async fn begin(
        &self,
        runtime: &Runtime,
        address: IpAddr,
        name: &str,
        password: &Fingerprint,
        deadline: Instant,
    ) -> Result<Option<Attempt>, KvError> {
        let (hashes, queue) = lock(&self.0).enter(host(address), name).ok_or(BUSY)?;
        if !queue.is_wrong(password) {
            let is_guessing = lock(&queue.failures).in_a_row >= GUESSING;
            if is_guessing && Arc::strong_count(&queue) > GUESSES_OPEN_MAX {
                return Err(BUSY);
            }
            let turn = runtime.timeout_at(deadline, Arc::clone(&queue.turn).acquire_owned()).await;
            let turn = turn.ok().and_then(Result::ok).ok_or(BUSY)?;
            // An attempt before this one may have had the same password.
            if !queue.is_wrong(password) {
                return Ok(Some(Attempt { runtime: runtime.clone(), queue, turn: Some(turn), hashes }));
            }
        }
        // Such a program may have no pause of its own.
        runtime.sleep_until(deadline.min(runtime.now() + PAUSE_MIN)).await;
        Ok(None)
    }
}

impl Tables {
    /// Returns the permits of a host and its queue for a name, or `None` if there are too many attempts.
    fn enter(&mut self, host: IpAddr, name: &str) -> Option<(Arc<Semaphore>, Arc<Queue>)> {
        let key = (host, name.to_owned());
        if !self.queues.contains_key(&key) && self.queues.len() >= QUEUES_MAX {
            // Those without an open attempt or a pause can be forgotten.
            self.queues.retain(|_, queue| Arc::strong_count(queue) > 1);
            self.hosts.retain(|_, hashes| Arc::strong_count(hashes) > 1);
            if self.queues.len() >= QUEUES_MAX {
                return None;
            }
        }
        let hashes = self.hosts.entry(host).or_insert_with(|| Arc::new(Semaphore::new(HOST_HASHES_MAX)));
        if Arc::strong_count(hashes) > HOST_OPEN_MAX {
            return None;
        }
        let new = || Arc::new(Queue { turn: Arc::new(Semaphore::new(1)), failures: Mutex::default() });
        Some((Arc::clone(hashes), Arc::clone(self.queues.entry(key).or_insert_with(new))))
    }
}

impl Queue {
    fn is_wrong(&self, password: &Fingerprint) -> bool {
        lock(&self.failures).wrong.contains(password)
    }
}

impl Attempt {
    /// Ends an attempt whose password is right. The next one may begin at once.
    pub(super) fn right(mut self) {
        lock(&self.queue.failures).in_a_row = 0;
        self.turn = None;
    }

    /// Ends an attempt whose password is wrong.
    pub(super) fn wrong(self, password: Fingerprint) {
        let mut failures = lock(&self.queue.failures);
        failures.wrong.truncate(WRONG_KEPT - 1);
        failures.wrong.push_front(password);
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let Some(turn) = self.turn.take() else { return };
        let in_a_row = {
            let mut failures = lock(&self.queue.failures);
            failures.in_a_row = failures.in_a_row.saturating_add(1);
            failures.in_a_row
        };
        let runtime = self.runtime.clone();
        // Until the pause ends, the attempt counts as open.
        let held = (turn, Arc::clone(&self.queue), Arc::clone(&self.hashes));
        self.runtime.spawn("wrong password", async move {
            runtime.sleep(pause(in_a_row)).await;
            drop(held);
        });
    }
}

/// Returns the host of an address. With IPv6, one host can choose among all addresses of a network with a prefix of 64 bits.
fn host(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

/// Returns the pause after a number of wrong passwords in a row.
fn pause(wrong: u32) -> Duration {
    (PAUSE_MIN * 2u32.saturating_pow(wrong.saturating_sub(1).min(16))).min(PAUSE_MAX)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Pause after the first wrong password. It doubles with each further one in a row, up to [`PAUSE_MAX`], which is
/// less than the time for which a client waits.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(3);
const BUSY: KvError = KvError::Busy { retry_after_ms: PAUSE_MAX.as_millis() as u64 };
/// Number of wrong passwords that are remembered for a host and a name.
const WRONG_KEPT: usize = 4;
/// Number of wrong passwords in a row from which on only [`GUESSES_OPEN_MAX`] attempts may wait. More would not get
/// their turn in time.
const GUESSING: u32 = 6;
const GUESSES_OPEN_MAX: usize = 16;
/// Maximum number of open attempts of one host: half of the logins that an HTTP port accepts.
const HOST_OPEN_MAX: usize = 4_096;
/// Maximum number of hashes of one host that are computed, or wait for the node's permits.
const HOST_HASHES_MAX: usize = 2;
/// Maximum number of pairs of a host and a name that are remembered.
const QUEUES_MAX: usize = 20_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_doubles_up_to_its_limit() {
        let pauses = [1, 2, 3, 5, 6, 7, u32::MAX].map(|wrong| pause(wrong).as_millis());
        assert_eq!(pauses, [100, 200, 400, 1_600, 3_000, 3_000, 3_000]);
    }

    #[test]
    fn a_host_has_a_whole_network_of_ipv6() {
        let host = |address: &str| host(address.parse().unwrap());
        assert_eq!(host("2001:db8:0:1::1"), host("2001:db8:0:1:ffff::2"));
        assert_ne!(host("2001:db8:0:1::1"), host("2001:db8:0:2::1"));
        assert_eq!(host("::ffff:192.0.2.1"), host("192.0.2.1"));
        assert_ne!(host("::ffff:192.0.2.1"), host("::ffff:192.0.2.2"));
    }
}
