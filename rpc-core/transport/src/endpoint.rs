//! All connections of one socket, without I/O.
//!
//! The task or thread that owns an [`Endpoint`] and its socket repeats these steps:
//!
//! 1. Pass every received datagram to [`Endpoint::handle_datagram`].
//! 2. After that, call [`Endpoint::handle_timeout`] if the time of [`Endpoint::poll_timeout`] has passed. In
//!    this order, a process that was stopped for a while reads what has arrived before it concludes that
//!    there was no answer.
//! 3. Take events from [`Endpoint::poll_event`] until it returns `None`, and act on them.
//! 4. Send what [`Endpoint::poll_transmit`] returns until it returns `None`. This also sets the timers.
//! 5. Sleep until the socket is readable or the time of [`Endpoint::poll_timeout`], which must be read again,
//!    has passed.
//!
//! The endpoint has no socket, no tasks and no clock, and knows nothing of method names or encodings.

mod keys;
mod setup;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use rpc_core_runtime::Instant;
pub use rpc_core_runtime::driver::Transmit;

use self::keys::HeldKeys;
use crate::conn::budget::Budget;
pub use crate::conn::{
    CallId, Config, ConnId, ConnectionInfo, Counters, Datagram, Ecn, Event, Form, Lane, LostReason, Request,
    SendError,
};
use crate::conn::{Conn, Cx};
#[doc(hidden)]
pub use crate::conn::{PathNews, PathNotice};
use crate::security::{CookieKey, KeyId, Security};
use crate::wire::SETUP_DATAGRAM_SIZE;
use crate::wire::packet::{Header, HeaderError};

/// All connections of one socket.
///
/// The tables and sums beside `conns` say only what can be computed from it. `Endpoint::check` compares them.
pub struct Endpoint {
    config: Config,
    security: Security,
    keys: HeldKeys,
    /// Created with the first cookie.
    cookie_key: Option<CookieKey>,
    epoch: u64,
    client_id: u128,
    random: Box<dyn FnMut() -> u64 + Send>,
    /// By [`ConnId`], which is also the id that the peer puts into its packets.
    conns: BTreeMap<u64, Slot>,
    /// By the peer's address and the id that this side puts into packets for it, or 0 before the peer's first
    /// answer.
    by_remote: BTreeMap<(SocketAddr, u64), u64>,
    /// Connections that have received data, by the client id of the peer.
    by_client: BTreeSet<(u128, u64)>,
    /// Timers of the connections: at most one for each, never later than needed.
    timers: BTreeSet<(Instant, u64)>,
    /// Connections that may have something to send.
    ready: VecDeque<u64>,
    /// Datagrams that belong to no connection.
    stray: VecDeque<(Way, Vec<u8>)>,
    /// Connections that peers opened, without those that were asked to leave.
    inbound: usize,
    /// Connections of peers that are above the limit.
    guests: BTreeSet<u64>,
    /// Connections that wait for their first data packet.
    accepting: usize,
    /// Connections that were asked to leave.
    leaving: usize,
    /// Connections of peers by IP address, without those that were asked to leave.
    by_address: BTreeMap<IpAddr, Inbound>,
    /// Bytes of responses that are not acknowledged.
    answer_bytes: u64,
    resets: setup::ResetBudget,
    draining: bool,
    events: VecDeque<Event>,
    notices: VecDeque<PathNotice>,
    counters: Counters,
    budget: Budget,
}

/// Remote and local address of a datagram. Its answer is sent between the same addresses.
#[derive(Clone, Copy, Debug)]
struct Way {
    remote: SocketAddr,
    local: Option<IpAddr>,
}

/// Number of connections from one IP address.
#[derive(Clone, Copy, Debug, Default)]
struct Inbound {
    open: usize,
    accepting: usize,
}

/// A connection with its entries in the endpoint's tables.
struct Slot {
    conn: Box<Conn>,
    /// The peer opened the connection and was not asked to leave it.
    inbound: bool,
    /// Local address that the peer sent to, from which it is answered.
    local: Option<IpAddr>,
    /// First address of the peer, under which the connection is counted even after the peer has moved.
    origin: IpAddr,
    accepting: bool,
    /// Key of its entry in `by_client`.
    client_id: Option<u128>,
    /// Time of its entry in `timers`.
    armed: Option<Instant>,
    /// It has an entry in `ready`.
    ready: bool,
    /// Its share of the endpoint's `answer_bytes`.
    answer_bytes: u64,
}

impl Slot {
    /// Updates the sum over all connections.
    fn count_answers(&mut self, sum: &mut u64) {
        let before = std::mem::replace(&mut self.answer_bytes, self.conn.answer_bytes());
        *sum = *sum - before + self.answer_bytes;
    }

    /// Queues the connection for sending. Its timer is set after that.
    fn make_ready(&mut self, id: u64, ready: &mut VecDeque<u64>) {
        if !self.ready {
            self.ready = true;
            ready.push_back(id);
        }
    }

    /// Sets the timer if it has to fire earlier.
    fn arm(&mut self, now: Instant, id: u64, config: &Config, timers: &mut BTreeSet<(Instant, u64)>) {
        self.conn.settle(now);
        if let Some(timeout) = self.conn.timeout(config)
            && self.armed.is_none_or(|armed| timeout < armed)
        {
            if let Some(armed) = self.armed.replace(timeout) {
                timers.remove(&(armed, id));
            }
            timers.insert((timeout, id));
        }
    }
}

/// Context for a connection, borrowed from the fields of its endpoint.
macro_rules! cx {
    ($endpoint:expr, $now:expr) => {
        Cx {
            now: $now,
            config: &$endpoint.config,
            securities: &$endpoint.keys.securities,
            counters: &mut $endpoint.counters,
            events: &mut $endpoint.events,
            notices: &mut $endpoint.notices,
            random: &mut *$endpoint.random,
            budget: &mut $endpoint.budget,
        }
    };
}
use cx;

impl Endpoint {
    /// Creates an endpoint without connections. `epoch` must be random for each start of the process.
    /// `client_id` identifies this endpoint to its peers: when it appears with another epoch, they end its
    /// older connections, so no two running processes may share it. `random` supplies connection ids and the
    /// ephemeral keys of handshakes: with encryption it must be as good as the system's generator.
    pub fn new(
        config: Config,
        security: Security,
        epoch: u64,
        client_id: u128,
        random: Box<dyn FnMut() -> u64 + Send>,
    ) -> Self {
        let budget = Budget::new(config.reassembly_bytes_max, config.message_size_max as u64);
        Self {
            budget,
            config,
            keys: HeldKeys::of(&security, Instant::default()),
            security,
            cookie_key: None,
            epoch,
            client_id,
            random,
            conns: BTreeMap::new(),
            by_remote: BTreeMap::new(),
            by_client: BTreeSet::new(),
            timers: BTreeSet::new(),
            ready: VecDeque::new(),
            stray: VecDeque::new(),
            inbound: 0,
            guests: BTreeSet::new(),
            accepting: 0,
            leaving: 0,
            by_address: BTreeMap::new(),
            answer_bytes: 0,
            resets: setup::ResetBudget::default(),
            draining: false,
            events: VecDeque::new(),
            notices: VecDeque::new(),
            counters: Counters::default(),
        }
    }

    /// Opens a new connection to `remote`, even if there is one. Calls can be made on it immediately.
    pub fn connect(&mut self, now: Instant, remote: SocketAddr) -> ConnId {
        self.follow_keys(now);
        let id = self.unused_id(false);
        let attempt = setup::attempt(self, ConnId(id), remote);
        let mut conn = Conn::initiate(&cx!(self, now), ConnId(id), remote, attempt);
        if self.draining {
            conn.drain();
        }
        self.insert(now, conn, None, false);
        ConnId(id)
    }

    /// Handles a received datagram.
    pub fn handle_datagram(&mut self, now: Instant, datagram: Datagram) {
        self.follow_keys(now);
        let way = Way { remote: datagram.from, local: datagram.to };
        let size = datagram.contents.len() as u64;
        self.counters.datagrams_received += 1;
        self.counters.bytes_received += size;
        match Header::read(&datagram.contents) {
            Ok(Header::Short { dcid, pn_low }) => match self.conns.get_mut(&dcid) {
                None => setup::on_unknown(self, now, way, dcid, pn_low, &datagram.contents),
                Some(slot) => {
                    if slot.conn.is_from_copy(way.remote, pn_low) {
                        // It would hear nothing, and wait for its idle timeout.
                        self.counters.dropped_duplicate += 1;
                        return setup::send_reset(self, now, way, dcid, pn_low, &datagram.contents);
                    }
                    slot.conn.bytes_received += size;
                    let before = slot.conn.remote;
                    slot.conn.on_packet(&mut cx!(self, now), pn_low, datagram);
                    let (remote, remote_id) = (slot.conn.remote, slot.conn.remote_id);
                    if remote != before {
                        self.by_remote.remove(&(before, remote_id));
                        self.by_remote.insert((remote, remote_id), dcid);
                    }
                    self.settle(now, dcid);
                }
            },
            Ok(Header::Long { kind, version, dcid, scid }) => {
                let long = setup::Long { kind, version, dcid, scid };
                setup::on_datagram(self, now, way, long, &datagram.contents);
            }
            Err(HeaderError::Truncated) => self.counters.dropped_truncated += 1,
            Err(HeaderError::Form) => self.counters.dropped_bad_header += 1,
        }
    }

    /// Clears `buf` and fills it with up to `segments_max` datagrams for one destination. Returns `None` if
    /// there is nothing to send now.
    pub fn poll_transmit(
        &mut self,
        now: Instant,
        segments_max: usize,
        buf: &mut Vec<u8>,
    ) -> Option<Transmit> {
        buf.clear();
        self.grant_waiting(now);
        if let Some((way, datagram)) = self.stray.pop_front() {
            buf.extend_from_slice(&datagram);
            self.counters.datagrams_sent += 1;
            self.counters.bytes_sent += buf.len() as u64;
            let (destination, source) = (way.remote, way.local);
            return Some(Transmit {
                destination,
                source,
                size: buf.len(),
                segment_size: None,
                ecn: Ecn::NotEct,
            });
        }
        while let Some(id) = self.ready.pop_front() {
            let Some(slot) = self.conns.get_mut(&id) else { continue };
            slot.ready = false;
            let mut cx = cx!(self, now);
            let (mut count, mut first_size) = (0, 0);
            let (mut destination, mut ecn) = (slot.conn.remote, Ecn::NotEct);
            let segments_max = if slot.conn.may_batch(now) { segments_max } else { 1 };
            while count < segments_max.max(1) {
                // Another datagram of the size of the first must fit after this one.
                let room = buf.len() + 2 * first_size.max(SETUP_DATAGRAM_SIZE) <= TRANSMIT_SIZE_MAX;
                let fill = count + 1 < segments_max && room;
                let Some(packed) = slot.conn.pack(&mut cx, fill, buf) else { break };
                count += 1;
                if count == 1 {
                    first_size = buf.len();
                    (destination, ecn) = (packed.destination, packed.ecn);
                }
                if !room {
                    break;
                }
                // Only the last datagram may be shorter.
                if !packed.more {
                    break;
                }
            }
            if count == 0 {
                // The next change of the connection makes it ready again.
                slot.arm(now, id, &self.config, &mut self.timers);
                continue;
            }
            if count > 1 {
                slot.conn.on_batch(count);
            }
            slot.conn.bytes_sent += buf.len() as u64;
            slot.make_ready(id, &mut self.ready);
            self.counters.datagrams_sent += count as u64;
            self.counters.bytes_sent += buf.len() as u64;
            let segment_size = (count > 1).then_some(first_size);
            return Some(Transmit { destination, source: slot.local, size: buf.len(), segment_size, ecn });
        }
        None
    }

    /// Returns when [`Endpoint::handle_timeout`] must be called. May be earlier than needed, never later.
    pub fn poll_timeout(&self) -> Option<Instant> {
        if self.has_outdated_keys() {
            return Some(Instant::default());
        }
        self.timers.first().map(|(at, _)| *at)
    }

    /// Handles every timer that is due at `now`.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.follow_keys(now);
        while let Some((at, id)) = self.timers.first().copied().filter(|(at, _)| *at <= now) {
            self.timers.remove(&(at, id));
            let Some(slot) = self.conns.get_mut(&id) else { continue };
            slot.armed = None;
            // The timer may be outdated.
            if slot.conn.timeout(&self.config).is_some_and(|timeout| timeout <= now) {
                slot.conn.on_timeout(&mut cx!(self, now));
            }
            self.settle(now, id);
        }
    }

    /// Returns the next event, oldest first.
    #[inline]
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Returns the next news about a path, oldest first.
    #[doc(hidden)]
    #[inline]
    pub fn poll_notice(&mut self) -> Option<PathNotice> {
        self.notices.pop_front()
    }

    /// Notes that the packets of a connection are sent from another address from now on. The peer is told at once.
    #[doc(hidden)]
    pub fn on_moved(&mut self, now: Instant, conn: ConnId) {
        self.counters.ports_changed += 1;
        self.with(now, conn, |conn, _| conn.on_moved());
    }

    /// Counts a [`Transmit`] that the socket has refused.
    #[doc(hidden)]
    pub fn count_failed_send(&mut self) {
        self.counters.sends_failed += 1;
    }

    /// Returns whether a connection is open for calls, and its peer answers.
    #[doc(hidden)]
    pub fn takes_calls(&self, conn: ConnId) -> bool {
        self.conns.get(&conn.0).is_some_and(|slot| slot.conn.takes_calls())
    }

    /// Returns the number of events that [`Endpoint::poll_event`] has.
    #[inline]
    pub fn events_len(&self) -> usize {
        self.events.len()
    }

    /// Starts a call.
    pub fn request(&mut self, now: Instant, conn: ConnId, request: Request) -> Result<CallId, SendError> {
        let slot = self.conns.get_mut(&conn.0).ok_or(SendError::UnknownConnection)?;
        let call = slot.conn.request(&mut cx!(self, now), request)?;
        slot.make_ready(conn.0, &mut self.ready);
        Ok(call)
    }

    /// Answers a call of the peer. The response is ignored if the call is unknown or was cancelled. A
    /// response above the peer's size limit is replaced by [`crate::wire::status::UNKNOWN_OUTCOME`], because
    /// the call was executed.
    pub fn respond(&mut self, conn: ConnId, call: CallId, status: u64, form: Form, body: Bytes) {
        let Some(slot) = self.conns.get_mut(&conn.0) else { return };
        slot.conn.respond(call, status, form, body);
        slot.count_answers(&mut self.answer_bytes);
        slot.make_ready(conn.0, &mut self.ready);
    }

    /// Returns whether there is room for a response with a body of `size` bytes. If it needs more than one
    /// packet, it must fit within [`Config::answers_bytes_max`].
    #[inline]
    pub fn has_room(&self, size: usize) -> bool {
        let limit = self.config.answers_bytes_max.max(self.config.message_size_max as u64);
        size <= SETUP_DATAGRAM_SIZE || self.answer_bytes + size as u64 <= limit
    }

    /// Returns whether a connection is within [`Config::connections_max`]. A connection above the limit gets
    /// a place as soon as another one has ended or can be closed.
    pub fn has_place(&mut self, now: Instant, conn: ConnId) -> bool {
        let is_free = self.inbound - self.guests.len() < self.config.connections_max;
        !self.guests.contains(&conn.0)
            || ((is_free || self.make_room(now, false)) && self.guests.remove(&conn.0))
    }

    /// Cancels a call of this side. It ends without an event, and the peer is told if it may know the call.
    pub fn cancel(&mut self, now: Instant, conn: ConnId, call: CallId) {
        self.with(now, conn, |conn, cx| conn.cancel(cx, call));
    }

    /// Returns whether the peer may have received a whole request of this side, and so may have executed it.
    pub fn may_have_run(&self, conn: ConnId, call: CallId) -> bool {
        self.conns.get(&conn.0).is_none_or(|slot| slot.conn.may_have_run(call.0))
    }

    /// Returns when a slow transfer of a request or response last advanced, among this side's open calls up to
    /// `newest`. Earlier calls count because large messages wait for each other.
    pub fn last_progress(&self, conn: ConnId, newest: CallId) -> Option<Instant> {
        self.conns.get(&conn.0)?.conn.last_progress(newest)
    }

    /// Holds back new requests that do not fit one packet, except those of the methods in `but`: they wait at
    /// their senders. `None` ends this. Requests that have begun to arrive are not affected.
    pub fn hold_requests(&mut self, but: Option<Vec<u32>>) {
        self.budget.hold(but);
    }

    /// Refuses new calls of all peers from now on: they are answered with DRAINING and not executed. This
    /// side can still make calls.
    pub fn drain(&mut self, now: Instant) {
        self.draining = true;
        for id in self.ids() {
            self.with(now, id, |conn, _| conn.drain());
        }
    }

    /// Closes a connection. Its open calls are reported with [`Event::Lost`]. The peer is sent `code` (see
    /// [`crate::wire::close`]) and the first 256 bytes of `reason`.
    pub fn close(&mut self, now: Instant, conn: ConnId, code: u64, reason: &str) {
        self.with(now, conn, |conn, cx| conn.close(cx, code, reason));
    }

    /// As [`Endpoint::close`], without a further packet: a copy of this process may still use the connection.
    #[doc(hidden)]
    pub fn abandon(&mut self, now: Instant, conn: ConnId) {
        self.with(now, conn, Conn::abandon);
    }

    /// Returns whether a connection is still in memory, as it is for a moment after its end.
    #[doc(hidden)]
    pub fn knows(&self, conn: ConnId) -> bool {
        self.conns.contains_key(&conn.0)
    }

    /// Returns whether new connections are encrypted.
    #[doc(hidden)]
    pub fn is_encrypted(&self) -> bool {
        self.keys.securities.newest().is_encrypted()
    }

    /// Closes every connection, see [`Endpoint::close`].
    pub fn close_all(&mut self, now: Instant, code: u64, reason: &str) {
        for id in self.ids() {
            self.close(now, id, code, reason);
        }
    }

    /// Sets whether a connection is kept alive and monitored while no call is open.
    pub fn keep(&mut self, now: Instant, conn: ConnId, keep: bool) {
        self.with(now, conn, |conn, _| conn.keep(keep));
    }

    /// Returns whether no call is open in either direction and nothing is unacknowledged, except on silent
    /// connections: a drain is then complete. Checks every connection.
    pub fn is_idle(&self) -> bool {
        self.conns.values().all(|slot| slot.conn.is_idle() || slot.conn.is_silent())
    }

    /// Returns whether the peer has acknowledged none of the last few attempts to reach it.
    pub fn is_silent(&self, conn: ConnId) -> bool {
        self.conns.get(&conn.0).is_none_or(|slot| slot.conn.is_silent())
    }

    /// Returns the state of a connection; `None` if it has ended.
    pub fn connection(&self, conn: ConnId) -> Option<ConnectionInfo> {
        self.conns.get(&conn.0).filter(|slot| !slot.conn.is_over()).map(|slot| slot.conn.info())
    }

    /// Returns the state of every connection that has not ended, in ascending order of ids.
    pub fn connections(&self) -> impl Iterator<Item = (ConnId, ConnectionInfo)> {
        let alive = self.conns.iter().filter(|(_, slot)| !slot.conn.is_over());
        alive.map(|(id, slot)| (ConnId(*id), slot.conn.info()))
    }

    /// Returns the shared key with which a connection was set up, or from which the keys of its client were computed.
    pub fn key_of(&self, conn: ConnId) -> Option<KeyId> {
        self.conns.get(&conn.0)?.conn.key
    }

    /// Returns the counters.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Returns how packets are protected.
    pub fn security(&self) -> &Security {
        &self.security
    }

    /// Returns the bytes of incoming large messages on all connections, at most
    /// [`Config::reassembly_bytes_max`].
    pub fn reassembly_bytes(&self) -> u64 {
        self.budget.used()
    }

    /// Grants memory to waiting messages.
    fn grant_waiting(&mut self, now: Instant) {
        while let Some((conn, call)) = self.budget.grant() {
            self.with(now, ConnId(conn), |conn, _| conn.grant(call));
        }
    }

    fn ids(&self) -> Vec<ConnId> {
        self.conns.keys().copied().map(ConnId).collect()
    }

    fn with(&mut self, now: Instant, id: ConnId, action: impl FnOnce(&mut Conn, &mut Cx<'_>)) {
        if let Some(slot) = self.conns.get_mut(&id.0) {
            action(&mut slot.conn, &mut cx!(self, now));
            self.settle(now, id.0);
        }
    }

    fn insert(&mut self, now: Instant, conn: Conn, local: Option<IpAddr>, inbound: bool) {
        let id = conn.id.0;
        self.by_remote.insert((conn.remote, conn.remote_id), id);
        if inbound {
            self.accepting += 1;
            let of_address = self.by_address.entry(conn.remote.ip()).or_default();
            of_address.open += 1;
            of_address.accepting += 1;
        }
        let slot = Slot {
            origin: conn.remote.ip(),
            conn: Box::new(conn),
            inbound,
            local,
            accepting: inbound,
            client_id: None,
            armed: None,
            ready: false,
            answer_bytes: 0,
        };
        self.conns.insert(id, slot);
        self.settle(now, id);
    }

    /// Updates the tables after a change of a connection. Its timer is set after its packets were sent.
    fn settle(&mut self, now: Instant, id: u64) {
        let Some(slot) = self.conns.get_mut(&id) else { return };
        slot.count_answers(&mut self.answer_bytes);
        if slot.conn.is_gone() {
            return self.remove(id);
        }
        let is_let_in = slot.accepting && !slot.conn.is_accepting();
        if is_let_in {
            slot.accepting = false;
            self.accepting -= 1;
            if let Some(of_address) = self.by_address.get_mut(&slot.origin) {
                of_address.accepting -= 1;
            }
            self.inbound += 1;
            self.guests.insert(id);
        }
        slot.make_ready(id, &mut self.ready);
        if slot.client_id.is_none()
            && slot.conn.is_confirmed()
            && let Some(peer) = slot.conn.peer()
        {
            let (client_id, epoch) = (peer.client_id, peer.epoch);
            slot.client_id = Some(client_id);
            self.by_client.insert((client_id, id));
            setup::end_older_epochs(self, now, client_id, epoch);
        }
        if is_let_in {
            self.has_place(now, ConnId(id));
        }
    }

    /// Asks the peer of the connection that has been idle for longest to leave it. The connection is chosen
    /// from all guests, or from a sample of the other connections. Returns false if none is idle.
    ///
    /// The peer makes its next call on a new connection. A call that is already on its way is still served.
    fn make_room(&mut self, now: Instant, of_guests: bool) -> bool {
        let start = (self.random)();
        let looked_at: Vec<u64> = if of_guests {
            self.guests.iter().copied().collect()
        } else {
            let all = self.conns.range(start..).chain(self.conns.range(..start));
            all.take(LOOKS_MAX).map(|(id, _)| *id).collect()
        };
        let idle = looked_at.into_iter().filter_map(|id| {
            let slot = self.conns.get(&id)?;
            let is_meant = slot.inbound && self.guests.contains(&id) == of_guests;
            (is_meant && slot.conn.is_unused()).then_some((slot.conn.heard, id))
        });
        let Some((_, id)) = idle.min().filter(|_| self.leaving < LEAVING_MAX) else { return false };
        self.counters.connections_displaced += 1;
        self.ask_to_leave(now, ConnId(id));
        true
    }

    /// Asks the peer that opened a connection to make its next call on a new one.
    fn ask_to_leave(&mut self, now: Instant, id: ConnId) {
        self.give_up_place(id.0);
        self.leaving += 1;
        self.with(now, id, |conn, _| conn.leave());
    }

    /// Stops counting a connection that a peer opened.
    fn give_up_place(&mut self, id: u64) {
        let Some(slot) = self.conns.get_mut(&id).filter(|slot| slot.inbound) else { return };
        slot.inbound = false;
        self.guests.remove(&id);
        let accepting = usize::from(slot.accepting);
        self.accepting -= accepting;
        self.inbound -= 1 - accepting;
        if let Entry::Occupied(mut of_address) = self.by_address.entry(slot.origin) {
            of_address.get_mut().open -= 1;
            of_address.get_mut().accepting -= accepting;
            if of_address.get().open == 0 {
                of_address.remove();
            }
        }
    }

    fn remove(&mut self, id: u64) {
        self.give_up_place(id);
        let Some(slot) = self.conns.remove(&id) else { return };
        self.leaving -= usize::from(slot.conn.leaving);
        let remote = (slot.conn.remote, slot.conn.remote_id);
        if self.by_remote.get(&remote) == Some(&id) {
            self.by_remote.remove(&remote);
        }
        if let Some(client_id) = slot.client_id {
            self.by_client.remove(&(client_id, id));
        }
        if let Some(armed) = slot.armed {
            self.timers.remove(&(armed, id));
        }
        self.check();
    }

    /// Checks the numbers of connections, by which new ones are let in or refused.
    fn check(&self) {
        let Self { accepting, inbound, leaving, .. } = *self;
        let (guests, all) = (self.guests.len(), self.conns.len());
        assert!(
            guests <= inbound && accepting + inbound + leaving <= all,
            "{accepting} accepting, {inbound} inbound ({guests} guests) and {leaving} leaving connections of {all}"
        );
        assert!(all > 0 || self.answer_bytes == 0, "{} bytes of no response are counted", self.answer_bytes);
        debug_assert!(self.by_remote.len() <= all && self.timers.len() <= all);
        debug_assert!(self.by_client.len() <= all && self.by_address.len() <= accepting + inbound);
    }

    /// Returns the id for a new connection. `is_client` is true for one in the mode of clients without the shared
    /// key.
    fn unused_id(&mut self, is_client: bool) -> u64 {
        loop {
            let mut id = (self.random)();
            if self.keys.accepts_clients() {
                id = id & !1 | u64::from(is_client);
            }
            // 0 means "not known yet" in a setup packet.
            if id != 0 && !self.conns.contains_key(&id) {
                return id;
            }
        }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint")
            .field("security", &self.security)
            .field("epoch", &self.epoch)
            .field("client_id", &self.client_id)
            .field("connections", &self.conns.len())
            .finish_non_exhaustive()
    }
}

/// Maximum bytes of one [`Transmit`]: the limit of UDP over IPv4, and therefore of GSO.
const TRANSMIT_SIZE_MAX: usize = 65_507;
/// Connections that are examined to find an idle one, chosen at random.
const LOOKS_MAX: usize = 64;
/// Connections that may be leaving at the same time, a second each. At the limit no other is asked.
const LEAVING_MAX: usize = 10_000;

#[cfg(test)]
mod tests;
