//! Memory budget of the port: connections and requests are charged to one of its shares. Answers have a part
//! of their own, with the rules of [`kv_server_node::types::answers`].
//!
//! Three rules keep a share available while some clients misbehave:
//! - The last eighth of a share is for hosts that hold little of it, and the sixteenth before it for such connections.
//! - A charge that can wait ([`Budget::reserve`]) is granted first to the host that holds least, and among its
//!   connections to the one that holds least.
//! - While a share is nearly full, holders that make no progress give way ([`Budget::stalled`]).
//!
//! The port borrows most of its size from the node, which may have less room for it ([`Budget::set_room`]).

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kv_server_node::types::answers::{AnswerMemory, Reader};
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::Runtime;
use tokio::sync::{Notify, oneshot};

/// Part of the budget. One kind of load cannot take the memory of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Share {
    /// Connections, and requests that may take for ever.
    Connections,
    /// Other requests with their headers, small bodies, messages on streams, and decoded transactions.
    Requests,
    /// Large bodies, until their requests have ended.
    Bodies,
    /// Input that the HTTP library holds: the bodies of HTTP/2 that wait for their turn, and large headers.
    Backlog,
    /// Requests on connections that have not logged in, and answers to requests that were not served.
    Guests,
}

impl Share {
    const ALL: [Self; 5] = [Self::Connections, Self::Requests, Self::Bodies, Self::Backlog, Self::Guests];
}

/// Maximum size in bytes of [`Share::Guests`].
const GUESTS_SIZE_MAX: usize = 64 << 20;
/// Maximum size in bytes of [`Share::Backlog`]. It must fit into a flow-control window of HTTP/2.
const BACKLOG_SIZE_MAX: usize = 1 << 30;
/// Time without progress after which a holder is stalled, in steps. If the port's own thread was busy for
/// long, that counts as one step, and not against the client.
const STALL_STEP: Duration = Duration::from_millis(250);
const STALL_STEPS: usize = 6;

/// Number of overdrawn bytes for which one more connection is closed at a time. Most hold less, so it takes several steps.
const OVERDRAFT_PER_RECALL: usize = 128 << 10;

/// Returns the bytes for answers in a budget of `size` bytes.
fn answers_size(size: usize) -> usize {
    size / 6
}

/// Error of a charge that does not fit into its share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many requests for the memory of this node; try again later")]
pub(crate) struct Full;

/// Memory budget of the port. Clones share it.
#[derive(Clone)]
pub(crate) struct Budget(Arc<Inner>);

struct Inner {
    runtime: Runtime,
    ledger: Mutex<Ledger>,
    answers: AnswerMemory,
    /// Signals by share that it is nearly full.
    shortages: [Notify; Share::ALL.len()],
    /// Signal that one connection must give its memory back.
    recall: Notify,
}

/// Bytes of a share that a client holds until this is dropped.
pub(crate) struct Charge {
    budget: Budget,
    share: Share,
    client: SocketAddr,
    size: usize,
}

impl Budget {
    /// Creates a budget of `size` bytes.
    pub(crate) fn new(runtime: Runtime, size: usize) -> Self {
        let ledger = Ledger { size, room: size, shares: Default::default(), next_ticket: 0 };
        let answers = AnswerMemory::new(runtime.clone(), answers_size(size));
        Self(Arc::new(Inner {
            runtime,
            ledger: Mutex::new(ledger),
            answers,
            shortages: Default::default(),
            recall: Notify::new(),
        }))
    }

    /// Sets the number of bytes that the node can spare. All shares shrink to fit, and connections beyond it are recalled.
    pub(crate) fn set_room(&self, room: usize) {
        let mut ledger = self.ledger();
        ledger.room = room.min(ledger.size);
        let answers = ledger.scaled(answers_size(ledger.size));
        let overdraft = ledger.shares[Share::Connections as usize].used.saturating_sub(ledger.room / 8 * 7);
        drop(ledger);

        self.0.answers.set_room(answers);
        self.grant();

        // A recall that found no connection must not close the next one, however much later that comes.
        self.recalled().now_or_never();
        for _ in 0..overdraft.div_ceil(OVERDRAFT_PER_RECALL) {
            self.0.recall.notify_one();
        }
    }

    /// Completes when the caller's connection must close, because the node needs its memory back.
    pub(crate) async fn recalled(&self) {
        self.0.recall.notified().await;
    }

    /// Returns the receiver of the answers on a new connection.
    pub(crate) fn reader(&self) -> Reader {
        self.0.answers.reader()
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.0.runtime
    }

    /// Returns the number of bytes that are charged to all shares, and for answers.
    pub(crate) fn used(&self) -> usize {
        self.0.answers.used() + self.ledger().shares.iter().map(|share| share.used).sum::<usize>()
    }

    /// Returns the number of bytes that the node can spare and that nothing is charged for, but at least an eighth of all it can
    /// spare.
    pub(crate) fn spare(&self) -> usize {
        let room = self.ledger().room;
        room.saturating_sub(self.used()).max(room / 8)
    }

    /// Returns the size of a share in bytes while the node has room for it.
    pub(crate) fn limit(&self, share: Share) -> usize {
        self.ledger().limit(share)
    }

    /// Returns a charge of no bytes, which can be resized.
    pub(crate) fn empty(&self, share: Share, client: SocketAddr) -> Charge {
        Charge { budget: self.clone(), share, client, size: 0 }
    }

    /// Charges `size` bytes now.
    pub(crate) fn take(&self, share: Share, client: SocketAddr, size: usize) -> Result<Charge, Full> {
        let mut charge = self.empty(share, client);
        charge.resize(size)?;
        Ok(charge)
    }

    /// Waits until `size` bytes can be charged. The caller must limit the time.
    pub(crate) async fn reserve(
        &self,
        share: Share,
        client: SocketAddr,
        size: usize,
    ) -> Result<Charge, Full> {
        debug_assert!(matches!(share, Share::Connections | Share::Bodies), "only these shares have waiters");
        let (grant, granted) = oneshot::channel();
        let ticket = self.ledger().enqueue(share, client, Waiter { size, grant });
        let _guard = QueueGuard { budget: self, share, client, ticket };
        self.grant();
        granted.await.map_err(|_| Full)
    }

    /// Completes when a holder that has made no progress since the first poll must give its memory back: some
    /// time has passed, and the share is nearly full.
    pub(crate) async fn stalled(&self, share: Share) {
        self.stall_time().await;
        self.shortage(share).await;
        let mut ledger = self.ledger();
        let holdings = &mut ledger.shares[share as usize];
        if !holdings.waiting.is_empty() {
            holdings.overtakes += 1;
        }
    }

    /// Waits for the time after which a client that makes no progress is stalled.
    pub(crate) async fn stall_time(&self) {
        for _ in 0..STALL_STEPS {
            self.0.runtime.sleep(STALL_STEP).await;
        }
    }

    /// Waits until a share is nearly full.
    pub(crate) async fn shortage(&self, share: Share) {
        loop {
            let signal = self.0.shortages[share as usize].notified();
            if self.ledger().is_short(share) {
                return;
            }
            signal.await;
        }
    }

    /// Gives free memory to those that wait for it.
    fn grant(&self) {
        for share in Share::ALL {
            loop {
                let Some((client, waiter)) = self.ledger().admit_next(share) else { break };
                // The ledger is unlocked here: a charge that is not received is given back at once.
                let _ = waiter.grant.send(Charge { budget: self.clone(), share, client, size: waiter.size });
            }
            if self.ledger().is_short(share) {
                self.0.shortages[share as usize].notify_waiters();
            }
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.0.ledger.lock()
    }
}

impl Charge {
    pub(crate) fn share(&self) -> Share {
        self.share
    }

    /// Changes the number of bytes. It is unchanged after an error.
    pub(crate) fn resize(&mut self, size: usize) -> Result<(), Full> {
        if size <= self.size {
            self.shrink_to(size);
            return Ok(());
        }
        let mut ledger = self.budget.ledger();
        let fits = ledger.fits(self.share, self.client, size - self.size);
        if fits {
            ledger.shares[self.share as usize].add(self.client, size - self.size);
            self.size = size;
        }
        let is_short = ledger.is_short(self.share);
        drop(ledger);
        if is_short {
            self.budget.0.shortages[self.share as usize].notify_waiters();
        }
        if fits { Ok(()) } else { Err(Full) }
    }

    /// Gives back all bytes above `size`.
    pub(crate) fn shrink_to(&mut self, size: usize) {
        if size >= self.size {
            return;
        }
        let mut ledger = self.budget.ledger();
        ledger.shares[self.share as usize].remove(self.client, self.size - size);
        self.size = size;
        // Only these two shares have waiters, and each grows when the other shrinks.
        let divided = [Share::Connections, Share::Bodies];
        let is_awaited = divided.contains(&self.share)
            && divided.iter().any(|share| !ledger.shares[*share as usize].waiting.is_empty());
        drop(ledger);
        if is_awaited {
            self.budget.grant();
        }
    }

    /// Charges the same bytes to another share instead. The charge is unchanged after an error.
    pub(crate) fn move_to(&mut self, share: Share) -> Result<(), Full> {
        if share != self.share {
            *self = self.budget.take(share, self.client, self.size)?;
        }
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// Charges for the input of one request. They last as long as the request, or a write that it has begun.
pub(crate) struct Account {
    budget: Budget,
    client: SocketAddr,
    charges: Mutex<Vec<Charge>>,
}

impl Account {
    pub(crate) fn new(budget: Budget, client: SocketAddr) -> Self {
        Self { budget, client, charges: Mutex::default() }
    }

    /// Returns a charge of no bytes for the client of the request.
    pub(crate) fn empty(&self, share: Share) -> Charge {
        self.budget.empty(share, self.client)
    }

    /// Keeps a charge until the end of the request.
    pub(crate) fn keep(&self, charge: Charge) {
        if charge.size > 0 {
            self.charges.lock().push(charge);
        }
    }

    /// Charges `size` bytes until the end of the request.
    pub(crate) fn charge(&self, share: Share, size: usize) -> Result<(), Full> {
        if size > 0 {
            self.keep(self.budget.take(share, self.client, size)?);
        }
        Ok(())
    }
}

/// Place in the queue of a share, which is left when this is dropped.
struct QueueGuard<'a> {
    budget: &'a Budget,
    share: Share,
    client: SocketAddr,
    ticket: u64,
}

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        let waiter = self.budget.ledger().shares[self.share as usize].dequeue(self.client, self.ticket);
        if waiter.is_some() {
            // A smaller charge behind it may fit.
            self.budget.grant();
        }
    }
}

struct Waiter {
    size: usize,
    grant: oneshot::Sender<Charge>,
}

/// Use of all shares.
struct Ledger {
    size: usize,
    /// Part of the size that the node can spare now.
    room: usize,
    shares: [Holdings; Share::ALL.len()],
    next_ticket: u64,
}

/// Use of one share.
#[derive(Default)]
struct Holdings {
    used: usize,
    by_host: Tally<IpAddr>,
    by_connection: Tally<SocketAddr>,
    /// Waiters by client and ticket. No entry is empty.
    waiting: BTreeMap<SocketAddr, BTreeMap<u64, Waiter>>,
    /// Number of grants that go to the newest waiter of a client instead of its oldest: one for each holder
    /// that has stalled. The waiters that came with those are likely to stall too.
    overtakes: usize,
}

impl Ledger {
    /// Returns the size of a share. Connections and bodies divide what the other shares leave.
    fn limit(&self, share: Share) -> usize {
        let requests = self.size / 8;
        let backlog = (self.size / 12).min(BACKLOG_SIZE_MAX);
        let guests = (self.size / 24).min(GUESTS_SIZE_MAX);
        let divided = self.size - requests - backlog - guests - answers_size(self.size);
        let bodies_min = self.size / 24;
        let used = |share: Share| self.shares[share as usize].used;
        match share {
            Share::Requests => requests,
            Share::Backlog => backlog,
            Share::Guests => guests,
            Share::Connections => divided.saturating_sub(used(Share::Bodies).max(bodies_min)),
            Share::Bodies => {
                // Bodies can wait and connections cannot, so bodies leave room for more connections.
                let connections = used(Share::Connections) + self.size / 8;
                divided.saturating_sub(connections).clamp(bodies_min, self.size / 4)
            }
        }
    }

    /// Returns the part of a share for which the node has room.
    fn room_of(&self, share: Share) -> usize {
        match share {
            Share::Connections => self.limit(share).min(self.room / 4 * 3),
            _ => self.scaled(self.limit(share)),
        }
    }

    /// Shrinks a share for requests or answers, so that all of them fit into the room that the connections leave.
    fn scaled(&self, limit: usize) -> usize {
        let connections = self.shares[Share::Connections as usize].used;
        let left = self.room.saturating_sub(connections).max(self.room / 8);
        // These shares have two thirds of the size at most.
        let wanted = (self.size / 3 * 2).min(self.size - connections);
        if left >= wanted { limit } else { (limit as u128 * left as u128 / wanted as u128) as usize }
    }

    fn fits(&self, share: Share, client: SocketAddr, size: usize) -> bool {
        let holdings = &self.shares[share as usize];
        let room = self.room_of(share);
        // One request may exceed the room, or the largest ones would never be served.
        let limit = if holdings.used <= room / 2 { self.limit(share) } else { room };
        let (for_hosts, for_connections) = (limit / 8, limit / 16);
        let Some(free) = limit.checked_sub(holdings.used.saturating_add(size)) else { return false };
        free >= for_hosts + for_connections
            || free >= for_hosts && holdings.by_connection.of(client) + size <= for_connections
            || holdings.by_host.of(client.ip()) + size <= for_hosts
    }

    fn is_short(&self, share: Share) -> bool {
        let holdings = &self.shares[share as usize];
        !holdings.waiting.is_empty() || holdings.used > self.room_of(share) / 4 * 3
    }

    /// Adds a waiter, and returns its ticket.
    fn enqueue(&mut self, share: Share, client: SocketAddr, waiter: Waiter) -> u64 {
        self.next_ticket += 1;
        self.shares[share as usize].waiting.entry(client).or_default().insert(self.next_ticket, waiter);
        self.next_ticket
    }

    /// Charges the bytes of the next waiter if they fit, and returns it with its client.
    fn admit_next(&mut self, share: Share) -> Option<(SocketAddr, Waiter)> {
        let holdings = &self.shares[share as usize];
        let is_newest_first = holdings.overtakes > 0;
        let rank = |(client, queue): &(&SocketAddr, &BTreeMap<u64, Waiter>)| {
            let age = if is_newest_first {
                queue.keys().next_back().map(|ticket| u64::MAX - ticket)
            } else {
                queue.keys().next().copied()
            };
            (holdings.by_host.of(client.ip()), holdings.by_connection.of(**client), age)
        };
        let (&client, queue) = holdings.waiting.iter().min_by_key(rank)?;
        let next = if is_newest_first { queue.last_key_value() } else { queue.first_key_value() };
        let (&ticket, waiter) = next?;
        if !self.fits(share, client, waiter.size) {
            return None;
        }
        let holdings = &mut self.shares[share as usize];
        holdings.overtakes = holdings.overtakes.saturating_sub(1);
        let waiter = holdings.dequeue(client, ticket)?;
        holdings.add(client, waiter.size);
        Some((client, waiter))
    }
}

impl Holdings {
    fn add(&mut self, client: SocketAddr, size: usize) {
        self.used += size;
        self.by_host.add(client.ip(), size);
        self.by_connection.add(client, size);
    }

    fn remove(&mut self, client: SocketAddr, size: usize) {
        self.by_connection.remove(client, size);
        self.by_host.remove(client.ip(), size);
        self.used -= size;
    }

    fn dequeue(&mut self, client: SocketAddr, ticket: u64) -> Option<Waiter> {
        let queue = self.waiting.get_mut(&client)?;
        let waiter = queue.remove(&ticket);
        if queue.is_empty() {
            self.waiting.remove(&client);
        }
        if self.waiting.is_empty() {
            self.overtakes = 0;
        }
        waiter
    }
}

/// Bytes by holder. No entry is 0.
struct Tally<K>(BTreeMap<K, usize>);

impl<K> Default for Tally<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Copy + Ord> Tally<K> {
    fn of(&self, holder: K) -> usize {
        self.0.get(&holder).copied().unwrap_or(0)
    }

    fn add(&mut self, holder: K, size: usize) {
        if size > 0 {
            *self.0.entry(holder).or_default() += size;
        }
    }

    fn remove(&mut self, holder: K, size: usize) {
        let held = self.0.get_mut(&holder).filter(|held| size <= **held);
        let held = held.expect("a client gives back no more than it holds");
        *held -= size;
        if *held == 0 {
            self.0.remove(&holder);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use rpc_core::sim::World;

    use super::*;

    const GREEDY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2)), 1);
    /// Another connection of the same host.
    const NEIGHBOR: SocketAddr = SocketAddr::new(GREEDY.ip(), 2);
    const MODEST: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 3)), 1);

    /// Runs `test` in virtual time, with a budget of which bodies get 4,800 bytes and guests 800.
    fn run<F: Future<Output = ()> + Send + 'static>(test: impl FnOnce(Budget) -> F) {
        let world = World::new(1);
        world.run(test(Budget::new(world.observer(), 19_200)));
    }

    #[test]
    fn one_client_cannot_take_all_of_a_share() {
        run(|budget| async move {
            let most = budget.take(Share::Guests, GREEDY, 650).unwrap();
            assert!(budget.take(Share::Guests, GREEDY, 1).is_err());
            let some = budget.take(Share::Guests, NEIGHBOR, 50).unwrap();
            assert!(budget.take(Share::Guests, NEIGHBOR, 1).is_err());
            let rest = budget.take(Share::Guests, MODEST, 100).unwrap();
            assert!(budget.take(Share::Guests, MODEST, 1).is_err());
            assert!(budget.take(Share::Requests, GREEDY, 1).is_ok(), "other shares are not concerned");
            drop((most, some, rest));
            assert_eq!(budget.used(), 0);
        });
    }

    #[test]
    fn with_less_room_connections_are_recalled_and_large_bodies_come_one_by_one() {
        run(|budget| async move {
            let connections = budget.take(Share::Connections, GREEDY, 6_000).unwrap();
            budget.set_room(9_000);
            assert!(budget.recalled().now_or_never().is_none());

            budget.set_room(4_000);
            assert!(budget.recalled().now_or_never().is_some());
            assert!(budget.take(Share::Connections, MODEST, 1).is_err());

            budget.set_room(4_000);
            drop(connections);
            budget.set_room(4_000);
            assert!(budget.recalled().now_or_never().is_none());

            let _body = budget.take(Share::Bodies, GREEDY, 3_000).unwrap();
            assert!(budget.take(Share::Bodies, MODEST, 100).is_err());
            budget.set_room(usize::MAX);
            assert!(budget.take(Share::Bodies, MODEST, 100).is_ok());
        });
    }

    #[test]
    fn all_shares_together_stay_within_the_budget() {
        for first in Share::ALL {
            run(|budget| async move {
                let mut charges = Vec::new();
                for share in [first].into_iter().chain(Share::ALL) {
                    let clients = (0..=255).map(|last| SocketAddr::from(([127, 0, 1, last], 1)));
                    charges.extend(clients.filter_map(|client| budget.take(share, client, 100).ok()));
                    assert!(
                        charges.iter().any(|charge| charge.share() == share),
                        "{share:?} after {first:?}"
                    );
                }
                assert_eq!(budget.used() + answers_size(19_200), 19_200, "{first:?} first");
            });
        }
    }

    #[test]
    fn the_client_that_holds_least_goes_first_and_then_the_oldest_waiter() {
        run(|budget| async move {
            let _kept = budget.take(Share::Bodies, GREEDY, 1_900).unwrap();
            let passed_on = budget.take(Share::Bodies, GREEDY, 1_900).unwrap();
            let [mut canceled, mut older, mut newer, mut modest] = [GREEDY, GREEDY, GREEDY, NEIGHBOR]
                .map(|client| Box::pin(budget.reserve(Share::Bodies, client, 1_900)));
            for waiter in [&mut canceled, &mut older, &mut newer, &mut modest] {
                assert!(waiter.now_or_never().is_none());
            }
            drop((canceled, passed_on));
            assert!(older.as_mut().now_or_never().is_none());
            drop(modest.now_or_never().unwrap());
            assert!(newer.as_mut().now_or_never().is_none());
            drop(older.now_or_never().unwrap());
            assert!(newer.now_or_never().is_some());
        });
    }

    #[test]
    fn a_stalled_holder_gives_way_only_in_a_shortage_and_to_the_newest_waiter() {
        run(|budget| async move {
            let held = budget.take(Share::Bodies, GREEDY, 3_000).unwrap();
            let mut stalled = Box::pin(budget.stalled(Share::Bodies));
            assert!(budget.runtime().timeout(Duration::from_secs(60), &mut stalled).await.is_err());
            let [mut older, mut newer] =
                [3_000; 2].map(|size| Box::pin(budget.reserve(Share::Bodies, GREEDY, size)));
            assert!(older.as_mut().now_or_never().is_none() && newer.as_mut().now_or_never().is_none());
            assert!(stalled.now_or_never().is_some());
            drop(held);
            assert!(older.as_mut().now_or_never().is_none());
            assert!(newer.now_or_never().is_some());
        });
    }
}
