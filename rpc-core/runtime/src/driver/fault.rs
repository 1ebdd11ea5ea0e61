//! Faults of a directed link, drawn from a seed. The simulated network and real sockets share this type.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::ops::AddAssign;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::{Datagram, DatagramSocket, Probe, Transmit};
use crate::Runtime;
use crate::random::SeededRandom;

/// Faults of one directed link. Probabilities are in millionths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkPolicy {
    /// The link is cut: nothing passes.
    pub cut: bool,
    /// Probability that a datagram is lost.
    pub loss: u32,
    /// Probability that a datagram arrives twice.
    pub duplicate: u32,
    /// Probability that a datagram arrives again one to ten seconds later.
    #[serde(default)]
    pub replay: u32,
    /// Probability that one bit of a datagram is flipped.
    pub corrupt: u32,
    /// Probability that a datagram is truncated.
    pub truncate: u32,
    /// Minimum delay in microseconds.
    pub delay_min_us: u32,
    /// Maximum delay in microseconds. Each datagram has a random delay, so a wide range causes reordering.
    pub delay_max_us: u32,
}

/// Number of datagrams hit by each kind of fault. A test run without hits proves nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultHits {
    /// Dropped by a cut link.
    pub cut: u64,
    /// Lost.
    pub lost: u64,
    /// Duplicated.
    pub duplicated: u64,
    /// Repeated seconds later.
    #[serde(default)]
    pub replayed: u64,
    /// Changed by a flipped bit.
    pub corrupted: u64,
    /// Truncated.
    pub truncated: u64,
    /// Delayed by more than a millisecond.
    pub delayed: u64,
}

impl AddAssign for FaultHits {
    fn add_assign(&mut self, other: Self) {
        self.cut += other.cut;
        self.lost += other.lost;
        self.duplicated += other.duplicated;
        self.replayed += other.replayed;
        self.corrupted += other.corrupted;
        self.truncated += other.truncated;
        self.delayed += other.delayed;
    }
}

impl LinkPolicy {
    /// Returns the copies of `datagram` that arrive, each with its delay.
    pub fn judge(
        &self,
        random: &mut SeededRandom,
        datagram: Bytes,
        hits: &mut FaultHits,
    ) -> Vec<(Duration, Bytes)> {
        if self.cut {
            hits.cut += 1;
            return Vec::new();
        }
        if random.chance(self.loss) {
            hits.lost += 1;
            return Vec::new();
        }
        let copies = if random.chance(self.duplicate) {
            hits.duplicated += 1;
            2
        } else {
            1
        };
        let mut pieces: Vec<_> = (0..copies)
            .map(|_| (self.delay(random, hits), self.damage(random, datagram.clone(), hits)))
            .collect();
        if random.chance(self.replay) {
            hits.replayed += 1;
            pieces.push((Duration::from_millis(random.between(REPLAY_MIN_MS, REPLAY_MAX_MS)), datagram));
        }
        pieces
    }

    fn delay(&self, random: &mut SeededRandom, hits: &mut FaultHits) -> Duration {
        if self.delay_max_us == 0 {
            return Duration::ZERO;
        }
        let delay = Duration::from_nanos(
            random.between(u64::from(self.delay_min_us) * 1_000, u64::from(self.delay_max_us) * 1_000),
        );
        hits.delayed += u64::from(delay > DELAY_NOTED);
        delay
    }

    fn damage(&self, random: &mut SeededRandom, mut datagram: Bytes, hits: &mut FaultHits) -> Bytes {
        if random.chance(self.truncate) && !datagram.is_empty() {
            hits.truncated += 1;
            datagram.truncate(random.below(datagram.len() as u64) as usize);
        }
        if random.chance(self.corrupt) && !datagram.is_empty() {
            hits.corrupted += 1;
            let mut edited = datagram.to_vec();
            let bit = random.below(edited.len() as u64 * 8);
            edited[(bit / 8) as usize] ^= 1 << (bit % 8);
            datagram = edited.into();
        }
        datagram
    }
}

/// Minimum delay that counts as a hit, since every network has some delay.
const DELAY_NOTED: Duration = Duration::from_millis(1);
/// Minimum and maximum delay of a repeated datagram, in milliseconds.
const REPLAY_MIN_MS: u64 = 1_000;
const REPLAY_MAX_MS: u64 = 10_000;

/// Further addresses of peers that are remembered.
const ALIASES_MAX: usize = 256;

/// Direction of a datagram, as seen from the socket that applies the policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Direction {
    /// To the remote address.
    Outgoing,
    /// From the remote address.
    Incoming,
}

/// Link policies of one real socket, which can be changed while it runs. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LinkFaults {
    state: Arc<Mutex<FaultState>>,
}

#[derive(Debug)]
struct FaultState {
    random: SeededRandom,
    links: BTreeMap<(Direction, SocketAddr), LinkPolicy>,
    /// Address that policies name, by the further addresses of the same peer.
    aliases: BTreeMap<SocketAddr, SocketAddr>,
    hits: FaultHits,
}

impl LinkFaults {
    /// Creates an empty set of policies. Their faults are drawn from `seed`.
    pub fn new(seed: u64) -> Self {
        let state = FaultState {
            random: SeededRandom::new(seed),
            links: BTreeMap::new(),
            aliases: BTreeMap::new(),
            hits: FaultHits::default(),
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Sets the policy of one directed link.
    pub fn set(&self, direction: Direction, remote: SocketAddr, policy: LinkPolicy) {
        self.lock().links.insert((direction, remote), policy);
    }

    /// Applies the present and future policies of `remote` to `alias` too, because the same peer is reached there.
    #[doc(hidden)]
    pub fn alias(&self, remote: SocketAddr, alias: SocketAddr) {
        let aliases = &mut self.lock().aliases;
        if aliases.len() >= ALIASES_MAX && !aliases.contains_key(&alias) {
            aliases.pop_first();
        }
        aliases.insert(alias, remote);
    }

    /// Removes all policies.
    pub fn heal(&self) {
        self.lock().links.clear();
    }

    /// Restarts the random generator of the faults with `seed`.
    pub fn reseed(&self, seed: u64) {
        self.lock().random = SeededRandom::new(seed);
    }

    /// Returns the number of datagrams hit since the start.
    pub fn hits(&self) -> FaultHits {
        self.lock().hits
    }

    /// Returns the active policies.
    pub fn links(&self) -> Vec<(Direction, SocketAddr, LinkPolicy)> {
        self.lock().links.iter().map(|((direction, remote), policy)| (*direction, *remote, *policy)).collect()
    }

    /// Returns the copies of a datagram that arrive; `None` if the link has no policy.
    fn judge(
        &self,
        direction: Direction,
        remote: SocketAddr,
        datagram: &Bytes,
    ) -> Option<Vec<(Duration, Bytes)>> {
        let mut state = self.lock();
        let of_alias = || state.links.get(&(direction, *state.aliases.get(&remote)?));
        let policy = *state.links.get(&(direction, remote)).or_else(of_alias)?;
        let FaultState { random, hits, .. } = &mut *state;
        Some(policy.judge(random, datagram.clone(), hits))
    }

    fn is_healthy(&self) -> bool {
        self.lock().links.is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, FaultState> {
        self.state.lock()
    }
}

/// Socket whose links follow [`LinkFaults`].
#[derive(Debug)]
pub struct FaultySocket<S> {
    socket: Arc<S>,
    faults: LinkFaults,
    runtime: Runtime,
    /// Delayed incoming datagrams that are due.
    due: Arc<Mutex<Due>>,
}

#[derive(Debug, Default)]
struct Due {
    datagrams: Vec<Datagram>,
    waker: Option<std::task::Waker>,
}

impl<S: DatagramSocket> FaultySocket<S> {
    /// Applies the policies of `faults` to `socket`.
    pub fn new(socket: S, faults: LinkFaults, runtime: Runtime) -> Self {
        Self { socket: Arc::new(socket), faults, runtime, due: Arc::default() }
    }

    /// Sends `datagram` after `delay`, according to `transmit`.
    fn send_later(&self, transmit: Transmit, delay: Duration, datagram: Bytes) {
        let (socket, runtime) = (Arc::clone(&self.socket), self.runtime.clone());
        self.runtime.spawn("delayed datagram", async move {
            runtime.sleep(delay).await;
            std::future::poll_fn(|cx| socket.poll_send(cx, &transmit, &datagram)).await;
        });
    }

    /// Receives `datagram` after `delay`.
    fn receive_later(&self, delay: Duration, datagram: Datagram) {
        let (due, runtime) = (Arc::clone(&self.due), self.runtime.clone());
        self.runtime.spawn("delayed datagram", async move {
            runtime.sleep(delay).await;
            let mut due = due.lock();
            due.datagrams.push(datagram);
            if let Some(waker) = due.waker.take() {
                waker.wake();
            }
        });
    }
}

impl<S: DatagramSocket> DatagramSocket for FaultySocket<S> {
    fn local_addr(&self) -> SocketAddr {
        self.socket.local_addr()
    }

    fn poll_recv(&self, cx: &mut Context<'_>, datagrams: &mut Vec<Datagram>) -> Poll<io::Result<()>> {
        {
            let mut due = self.due.lock();
            datagrams.append(&mut due.datagrams);
            due.waker = Some(cx.waker().clone());
        }
        loop {
            let mut received = Vec::new();
            let polled = self.socket.poll_recv(cx, &mut received);
            for datagram in received {
                match self.faults.judge(Direction::Incoming, datagram.from, &datagram.contents) {
                    None => datagrams.push(datagram),
                    Some(pieces) => {
                        for (delay, contents) in pieces {
                            let piece = Datagram { contents, ..datagram };
                            if delay.is_zero() {
                                datagrams.push(piece);
                            } else {
                                self.receive_later(delay, piece);
                            }
                        }
                    }
                }
            }
            match polled {
                // The whole batch was lost: poll again, which also registers the waker.
                Poll::Ready(Ok(())) if datagrams.is_empty() => {}
                Poll::Pending if !datagrams.is_empty() => return Poll::Ready(Ok(())),
                polled => return polled,
            }
        }
    }

    fn poll_send(&self, cx: &mut Context<'_>, transmit: &Transmit, contents: &[u8]) -> Poll<()> {
        self.poll_try_send(cx, transmit, contents).map(drop)
    }

    fn poll_try_send(
        &self,
        cx: &mut Context<'_>,
        transmit: &Transmit,
        contents: &[u8],
    ) -> Poll<io::Result<()>> {
        let destination = transmit.destination;
        if self.faults.is_healthy() {
            return self.socket.poll_try_send(cx, transmit, contents);
        }
        for segment in contents.chunks(transmit.segment_size.unwrap_or(contents.len()).max(1)) {
            let datagram = Bytes::copy_from_slice(segment);
            let pieces = self.faults.judge(Direction::Outgoing, destination, &datagram);
            for (delay, piece) in pieces.unwrap_or_else(|| vec![(Duration::ZERO, datagram)]) {
                let transmit = Transmit { size: piece.len(), segment_size: None, ..*transmit };
                if delay.is_zero() {
                    // A full socket buffer loses the datagram, which is also a possible network fault.
                    let _ = self.socket.poll_send(cx, &transmit, &piece);
                } else {
                    self.send_later(transmit, delay, piece);
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// A probe would pass the faults.
    fn probe(&self, remote: SocketAddr) -> Option<Probe> {
        self.faults.is_healthy().then(|| self.socket.probe(remote))?
    }

    fn segments_max(&self) -> usize {
        self.socket.segments_max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(policy: LinkPolicy, count: usize) -> (Vec<(Duration, Bytes)>, FaultHits) {
        let (mut random, mut hits) = (SeededRandom::new(3), FaultHits::default());
        let datagram = Bytes::from_static(&[0; 64]);
        let pieces =
            (0..count).flat_map(|_| policy.judge(&mut random, datagram.clone(), &mut hits)).collect();
        (pieces, hits)
    }

    #[test]
    fn a_cut_link_passes_nothing_and_counts() {
        let (pieces, hits) = judge(LinkPolicy { cut: true, ..LinkPolicy::default() }, 10);
        assert!(pieces.is_empty());
        assert_eq!(hits.cut, 10);
    }

    #[test]
    fn each_fault_hits_about_as_often_as_asked() {
        let policy = LinkPolicy {
            loss: 100_000,
            duplicate: 200_000,
            corrupt: 300_000,
            truncate: 50_000,
            replay: 40_000,
            delay_min_us: 100,
            delay_max_us: 900,
            cut: false,
        };
        let (pieces, hits) = judge(policy, 10_000);
        assert!((900..1_100).contains(&hits.lost), "{hits:?}");
        assert!((1_650..1_950).contains(&hits.duplicated), "{hits:?}");
        assert!(hits.corrupted > 2_000 && hits.truncated > 300, "{hits:?}");
        assert!((300..450).contains(&hits.replayed), "{hits:?}");
        assert_eq!(pieces.len() as u64, 10_000 - hits.lost + hits.duplicated + hits.replayed);
        let range = Duration::from_micros(100)..=Duration::from_micros(900);
        let late = pieces.iter().filter(|(delay, _)| !range.contains(delay)).count();
        assert_eq!((late as u64, hits.delayed), (hits.replayed, 0), "only a replay is late");
        let (_, hits) =
            judge(LinkPolicy { delay_min_us: 1_100, delay_max_us: 2_000, ..LinkPolicy::default() }, 9);
        assert_eq!(hits.delayed, 9);
    }
}
