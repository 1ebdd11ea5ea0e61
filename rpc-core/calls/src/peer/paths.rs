//! The rule for a path that has gone silent, without I/O. The alternatives are tried in this order:
//!
//! | alternative | when | where |
//! | --- | --- | --- |
//! | no batches | after one probe timeout, or when batches are lost and single datagrams arrive | `conn::batching` |
//! | smaller datagrams | after two probe timeouts, or when large datagrams are lost and small ones arrive | `conn::mtu` |
//! | the connection that the peer has opened | after a second of silence, if the caller names one | here |
//! | a fresh lookup of the name | when calls go unanswered | [`name`](super::name), or a layer above that knows the name |
//! | a new source port | after a second of silence, then at growing intervals, if the peer may open sockets | here |
//!
//! The last three get around a NAT entry that points to a machine which is gone. Retransmissions would keep such an entry alive
//! for ever. Only addresses with trouble have an entry here, so a healthy path costs nothing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rpc_core_runtime::Instant;
use rpc_core_transport::endpoint::{ConnId, ConnectionInfo, PathNews};
use rpc_core_transport::plant;

use super::path_error::PathError;

/// Addresses that this side calls, and with which it has had trouble lately.
#[derive(Debug, Default)]
pub(super) struct Paths {
    troubled: BTreeMap<SocketAddr, Path>,
    /// Time at which entries are next checked for their end.
    sweep_at: Instant,
}

#[derive(Debug, Default)]
struct Path {
    /// Time of the last trouble.
    touched: Instant,
    /// Present trouble; `None` since the peer has answered.
    outage: Option<Outage>,
    /// Datagrams may be sent from a socket of this path's own.
    has_port: bool,
}

#[derive(Debug, Default)]
struct Outage {
    /// Time at which it was noticed.
    since: Instant,
    is_silent: bool,
    /// Known cause, and the time until which it is believed.
    error: Option<(PathError, Instant)>,
    examinations: Schedule,
    port_changes: Schedule,
    /// Attempts to reach the address itself, while calls take a return path.
    retries: Schedule,
    /// Address of the return path that is in use.
    returns_to: Option<SocketAddr>,
}

impl Outage {
    fn at(now: Instant) -> Self {
        Self { since: now, ..Self::default() }
    }
}

/// Times of something that is repeated with growing pauses. The first time is at once.
#[derive(Debug, Default)]
struct Schedule {
    next: Instant,
    count: u32,
}

impl Schedule {
    /// Returns whether it is time, and if so, begins the next pause.
    fn take(&mut self, now: Instant, pauses: Pauses) -> bool {
        if now < self.next {
            return false;
        }
        self.next = now + pauses.first.saturating_mul(2_u32.saturating_pow(self.count)).min(pauses.longest);
        self.count = self.count.saturating_add(1);
        true
    }
}

/// Pauses that double.
#[derive(Clone, Copy)]
struct Pauses {
    first: Duration,
    longest: Duration,
}

/// Work for the owner of the sockets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Find out whether the network refuses datagrams to this address.
    Examine(SocketAddr),
    /// Send to this address from a new socket, beginning with a packet of the connection.
    ChangePort(SocketAddr, ConnId),
    /// Send to this address from the first socket again.
    ClosePort(SocketAddr),
}

/// Decision that a call takes the return path.
pub(super) struct Bypass {
    /// No call has taken this return path before.
    pub(super) is_new: bool,
    /// It is time to try a connection to the address itself.
    pub(super) is_retry_due: bool,
}

impl Paths {
    /// Handles news of the connection that this side has opened to `address`.
    pub(super) fn on_news(
        &mut self,
        now: Instant,
        address: SocketAddr,
        conn: ConnId,
        news: PathNews,
        steps: &mut Vec<Step>,
    ) {
        let (is_silent, may_move) = match news {
            PathNews::Late => (false, false),
            PathNews::Silent { may_move } => (true, may_move),
            PathNews::Heard => return self.on_heard(address),
            PathNews::AnsweredFrom(other) => {
                return self.on_error(now, address, PathError::OtherSource(other));
            }
            PathNews::BatchesLost => return,
        };
        let Some(path) = self.touch(now, address) else { return };
        let outage = path.outage.get_or_insert_with(|| Outage::at(now));
        outage.is_silent |= is_silent;
        if outage.examinations.take(now, EXAMINATIONS) {
            steps.push(Step::Examine(address));
        }
        if may_move && !plant::PORT_FOR_EVER.is_planted() && outage.port_changes.take(now, PORT_CHANGES) {
            path.has_port = true;
            steps.push(Step::ChangePort(address, conn));
        }
    }

    /// Ends the outage of `address`, if it has one.
    pub(super) fn on_heard(&mut self, address: SocketAddr) {
        let outage = self.troubled.get_mut(&address).and_then(|path| path.outage.take());
        if outage.is_some_and(|outage| outage.returns_to.is_some()) {
            tracing::info!(%address, "the peer answers at its address again");
        }
    }

    pub(super) fn on_error(&mut self, now: Instant, address: SocketAddr, error: PathError) {
        if let Some(path) = self.touch(now, address) {
            let until = now + error.lifetime();
            path.outage.get_or_insert_with(|| Outage::at(now)).error = Some((error, until));
        }
    }

    /// Returns why datagrams do not get to `address` and back, if that is known.
    pub(super) fn error(&self, now: Instant, address: SocketAddr) -> Option<&PathError> {
        let (error, until) = self.troubled.get(&address)?.outage.as_ref()?.error.as_ref()?;
        (now < *until).then_some(error)
    }

    /// Returns the addresses that do not answer now, and have no return path.
    pub(super) fn outages(&self) -> impl Iterator<Item = SocketAddr> {
        self.troubled
            .iter()
            .filter(|(_, path)| path.outage.as_ref().is_some_and(|it| it.returns_to.is_none()))
            .map(|(address, _)| *address)
    }

    pub(super) fn has_outage(&self, address: SocketAddr) -> bool {
        self.troubled.get(&address).is_some_and(|path| path.outage.is_some())
    }

    /// Decides whether a call to `address` takes `back`, a connection that the same peer has opened.
    pub(super) fn bypass(
        &mut self,
        now: Instant,
        address: SocketAddr,
        back: &ConnectionInfo,
    ) -> Option<Bypass> {
        let path = self.troubled.get_mut(&address)?;
        let outage = path.outage.as_mut().filter(|outage| outage.is_silent)?;
        // An idle connection may be that of a process which has ended.
        if back.heard < outage.since {
            return None;
        }
        if plant::NO_RETURN_PATH.is_planted() {
            return None;
        }
        path.touched = now;
        let is_new = outage.returns_to.replace(back.remote) != Some(back.remote);
        Some(Bypass { is_new, is_retry_due: outage.retries.take(now, RETRIES) })
    }

    /// Returns when [`Paths::sweep`] must be called.
    pub(super) fn timeout(&self) -> Option<Instant> {
        (!self.troubled.is_empty()).then_some(self.sweep_at)
    }

    /// Forgets addresses without recent trouble. A port stays while it `is_connected`, because the peer knows no other.
    pub(super) fn sweep(
        &mut self,
        now: Instant,
        is_connected: impl Fn(SocketAddr) -> bool,
        steps: &mut Vec<Step>,
    ) {
        self.sweep_at = now + LINGER;
        self.troubled.retain(|address, path| {
            let is_kept = now - path.touched < LINGER || (path.has_port && is_connected(*address));
            if path.has_port && !is_kept {
                steps.push(Step::ClosePort(*address));
            }
            is_kept
        });
    }

    /// Returns the entry of an address that has trouble now; `None` if there is no room for it.
    fn touch(&mut self, now: Instant, address: SocketAddr) -> Option<&mut Path> {
        if self.troubled.is_empty() {
            self.sweep_at = now + LINGER;
        }
        if self.troubled.len() >= PATHS_MAX && !self.troubled.contains_key(&address) {
            return None;
        }
        let path = self.troubled.entry(address).or_default();
        path.touched = now;
        Some(path)
    }
}

/// Addresses with an entry, and so the most sockets that a peer opens. Further ones wait for room.
const PATHS_MAX: usize = 64;
/// Time without trouble after which an address is forgotten.
const LINGER: Duration = Duration::from_secs(10);
const EXAMINATIONS: Pauses = Pauses { first: Duration::from_secs(5), longest: Duration::from_secs(5) };
/// A port that is opened while the peer is down gets a useless NAT entry too, so the changes go on. An answer to an earlier
/// port is lost, so an overloaded peer gets more time with each.
const PORT_CHANGES: Pauses = Pauses { first: Duration::from_secs(2), longest: Duration::from_secs(3) };
/// Each attempt refreshes a stale NAT entry. The longest pause outlasts it: Linux keeps one for up to 180 s.
const RETRIES: Pauses = Pauses { first: Duration::from_secs(15), longest: Duration::from_secs(240) };
