//! One connection without I/O: acknowledgements, loss recovery, congestion control, messages and calls.
//!
//! The input is packets and the current time; the output is packets, timeouts and events. This module has no
//! socket and no clock, and knows nothing of other connections or of the methods that are called.
//!
//! | timer | fires when |
//! | --- | --- |
//! | setup | INIT or the third message must be sent again, or the setup timeout is over |
//! | acknowledgement (`acks`) | a delayed acknowledgement must be sent in a packet of its own |
//! | loss (`recovery`) | a packet counts as lost |
//! | probe (`recovery`) | no acknowledgement arrived for a probe timeout |
//! | pacing (`pacer`) | the next packet may be sent |
//! | path (`path`) | a new address of the peer must be challenged again, or is given up |
//! | silence (`silence`) | an answer is overdue, which the owner of the socket is told |
//! | keep-alive | a peer with open calls has been silent, and must be sent a PING |
//! | reset | the peer stayed silent after a stateless reset |
//! | idle | the peer has been silent for the idle timeout |
//! | closing | the state of a closed connection can be dropped |
//!
//! `Conn::timeout` returns the earliest of them to the endpoint.
//!
//! The submodules form layers: `recovery` and `acks` handle packets, `outbox` and `intake` messages, `caller`
//! and `callee` calls. `incoming` and `outgoing` connect them where packets are read and written.

mod acks;
mod batching;
pub(crate) mod budget;
mod callee;
mod caller;
mod config;
pub mod congestion;
mod counters;
mod ecn;
mod event;
mod holdup;
mod incoming;
mod intake;
mod mtu;
mod outbox;
mod outgoing;
mod pacer;
mod path;
mod ranges;
mod recovery;
mod sent;
mod silence;
#[doc(hidden)]
pub mod table;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use rpc_core_runtime::Instant;
pub use rpc_core_runtime::driver::Datagram;

pub use self::config::Config;
pub use self::counters::Counters;
pub use self::event::{CallId, ConnId, ConnectionInfo, Event, LostReason, Request, SendError};
#[doc(hidden)]
pub use self::silence::{PathNews, PathNotice};
pub use crate::wire::{Ecn, Form, Lane};

use self::acks::Received;
use self::budget::Budget;
use self::callee::{Callee, Serving};
use self::caller::Caller;
use self::holdup::HoldUp;
use self::intake::Intake;
use self::mtu::Mtu;
use self::outbox::{Clock, Head, Outbox};
use self::path::NewPath;
use self::recovery::{Fired, Recovery};
use self::sent::{Key, SentFrame};
use self::silence::Silence;
use crate::security::{Handshake, Identity, KeyId, KeySet, Pending, Security};
use crate::wire::packet::SHORT_OVERHEAD;
use crate::wire::seal::{Keys, TAG_SIZE};
use crate::wire::setup::{Init, Params};
use crate::wire::{SETUP_DATAGRAM_SIZE, close, status};

/// Context that the endpoint passes to the methods of a connection.
pub(crate) struct Cx<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a Config,
    /// Protection with each valid key.
    pub(crate) securities: &'a KeySet<Security>,
    pub(crate) counters: &'a mut Counters,
    pub(crate) events: &'a mut VecDeque<Event>,
    pub(crate) notices: &'a mut VecDeque<PathNotice>,
    pub(crate) random: &'a mut (dyn FnMut() -> u64 + Send),
    pub(crate) budget: &'a mut Budget,
}

/// One connection.
#[derive(Debug)]
pub(crate) struct Conn {
    /// Local connection id, which the peer puts into its packets.
    pub(crate) id: ConnId,
    pub(crate) remote: SocketAddr,
    /// Connection id that this side puts into packets for the peer; 0 until the peer has announced it.
    pub(crate) remote_id: u64,
    /// Bytes of the datagrams sent to the peer, and received from it.
    pub(crate) bytes_sent: u64,
    pub(crate) bytes_received: u64,
    /// Shared key of the handshake. Until REPLY arrives, it is the newest one that was offered.
    pub(crate) key: Option<KeyId>,
    initiator: bool,
    phase: Phase,
    keys: Keys,
    /// Newest packet number that was sealed.
    sealed: Option<u64>,
    /// Identity that the peer has proved.
    identity: Identity,
    /// Third message of the handshake, until a packet of the peer shows that it arrived.
    third: Option<Third>,
    /// Set by a stateless reset: without a valid packet until then, the connection is lost.
    doubted_until: Option<Instant>,
    /// Origin of the connection clock.
    start: Instant,
    peer: Option<Params>,
    mtu: Mtu,
    /// New address of the peer, until it is validated.
    new_path: Option<NewPath>,
    /// Addresses at which copies of the peer run. The connection does not move there.
    copies: Vec<SocketAddr>,
    /// Tag of the received packet with the largest number.
    newest_tag: Option<[u8; TAG_SIZE]>,
    /// PATH_RESPONSE to send: destination and data.
    path_response: Option<(SocketAddr, u64)>,
    recovery: Recovery,
    received: Received,
    outbox: Outbox,
    intake: Intake,
    caller: Caller,
    callee: Callee,
    holdup: HoldUp,
    /// When the last valid packet arrived.
    pub(crate) heard: Instant,
    silence: Silence,
    /// Sends keep-alives and detects a lost peer even if no call is open.
    keep: bool,
    /// The peer was asked to make its next call on a new connection.
    pub(crate) leaving: bool,
    /// Calls are open, packets are unacknowledged, or `keep` is set; `busy_since` is when that began.
    busy: bool,
    busy_since: Instant,
    pinged: Instant,
    draining: bool,
    peer_draining: bool,
    ping_due: bool,
    max_data_due: bool,
    drain_due: bool,
    cancels_due: VecDeque<u64>,
    grants_due: VecDeque<(u64, u64)>,
    /// Buffers for the frames that an acknowledgement reports, kept for reuse.
    acked: Vec<SentFrame>,
    lost: Vec<SentFrame>,
}

/// State of a connection.
#[derive(Debug)]
enum Phase {
    /// INIT is repeated until REPLY arrives.
    Connecting {
        attempt: Box<Attempt>,
        due: bool,
        next: Instant,
        backoff: Duration,
        deadline: Instant,
        sent: u32,
    },
    /// REPLY was sent. The third message, or else the first valid data packet, proves the peer's address.
    /// Until then each INIT is answered with one REPLY, so as many bytes are sent to the address as came from
    /// it (RFC 9000 section 8.1 allows three times as many).
    Accepting { accepted: Box<Accepted>, due: bool, deadline: Instant },
    /// The setup exchange is complete.
    Open,
    /// This side closed the connection and answers packets of the peer with CLOSE until `until`.
    Closing { code: u64, reason: String, due: bool, repeats: u32, until: Instant },
    /// The connection has ended, and packets of the peer are ignored until `until`.
    Ended { until: Instant },
    /// The endpoint can remove the connection.
    Gone,
}

/// Setup exchange that this side began.
#[derive(Debug)]
pub(crate) struct Attempt {
    /// Handshakes in the order of preference: one, or one for each shared key. The acceptor answers one of them.
    offers: Vec<Offer>,
    /// Index of the offer whose INIT is sent next.
    next_offer: usize,
    /// Number of offers that are sent. The first one is alone until it is repeated, so that no other overtakes it.
    offers_sent: usize,
    /// Parameters of this side for the third message, if the handshake has one.
    params: Vec<u8>,
    /// Number of cookies that were returned.
    cookies: u32,
    /// Versions from a version negotiation packet, which is not authenticated.
    supported: Option<Vec<u32>>,
    /// Protections of the offers, if they are not those of the endpoint.
    routed: Option<KeySet<Security>>,
}

impl Attempt {
    pub(crate) fn new(offers: Vec<Offer>, params: Vec<u8>, routed: Option<KeySet<Security>>) -> Self {
        assert!(!offers.is_empty(), "a setup exchange without a handshake");
        Self { offers, next_offer: 0, offers_sent: 1, params, cookies: 0, supported: None, routed }
    }
}

/// Handshake of an [`Attempt`] with its INIT.
#[derive(Debug)]
pub(crate) struct Offer {
    /// Shared key of the handshake; `None` if there is none, or if REPLY decides it.
    pub(crate) key: Option<KeyId>,
    pub(crate) init: Init,
    pub(crate) handshake: Handshake,
}

/// Setup exchange that this side answered.
#[derive(Debug)]
pub(crate) struct Accepted {
    /// First message of the handshake, which a repeated INIT must carry unchanged.
    pub(crate) first: Bytes,
    /// REPLY datagram of this side.
    pub(crate) setup: Vec<u8>,
    /// Handshake that waits for the third message.
    pub(crate) pending: Option<Pending>,
    /// Parameters of the peer, unless they come in the third message.
    pub(crate) params: Option<Params>,
    pub(crate) identity: Identity,
    pub(crate) key: Option<KeyId>,
    pub(crate) keys: Keys,
}

/// Third message of the handshake, repeated until the peer answers.
#[derive(Debug)]
struct Third {
    datagram: Vec<u8>,
    /// Without a packet of the peer until then, the connection is lost.
    deadline: Instant,
    due: bool,
    next: Instant,
    backoff: Duration,
}

impl Third {
    fn new(now: Instant, deadline: Instant, datagram: Vec<u8>) -> Self {
        Self { datagram, deadline, due: true, next: now + SETUP_BACKOFF_MIN, backoff: SETUP_BACKOFF_MIN }
    }

    fn on_timeout(&mut self, now: Instant) {
        if self.next <= now {
            self.due = true;
            self.backoff = (self.backoff * SETUP_BACKOFF_FACTOR).min(SETUP_BACKOFF_MAX);
            self.next = now + self.backoff;
        }
    }
}

impl Conn {
    /// Creates a connection that this side opens.
    pub(crate) fn initiate(cx: &Cx<'_>, id: ConnId, remote: SocketAddr, attempt: Attempt) -> Self {
        let phase = Phase::Connecting {
            attempt: Box::new(attempt),
            due: true,
            next: cx.now + SETUP_BACKOFF_MIN,
            backoff: SETUP_BACKOFF_MIN,
            deadline: cx.now + cx.config.setup_timeout,
            sent: 0,
        };
        Self::new(cx, id, remote, 0, phase)
    }

    /// Creates a connection that the peer opens.
    pub(crate) fn accept(
        cx: &Cx<'_>,
        id: ConnId,
        remote: SocketAddr,
        remote_id: u64,
        mut accepted: Accepted,
    ) -> Self {
        let (peer, identity) = (accepted.params.take(), accepted.identity);
        let key = accepted.key;
        let keys = std::mem::replace(&mut accepted.keys, Keys::None);
        let deadline = cx.now + cx.config.setup_timeout;
        let phase = Phase::Accepting { accepted: Box::new(accepted), due: true, deadline };
        let conn = Self::new(cx, id, remote, remote_id, phase);
        Self { peer, identity, key, keys, ..conn }
    }

    fn new(cx: &Cx<'_>, id: ConnId, remote: SocketAddr, remote_id: u64, phase: Phase) -> Self {
        let (now, config) = (cx.now, cx.config);
        let initiator = matches!(phase, Phase::Connecting { .. });
        let routed =
            if let Phase::Connecting { attempt, .. } = &phase { attempt.routed.as_ref() } else { None };
        let key = routed.unwrap_or(cx.securities).newest().key_id();
        let calls_max = usize::try_from(config.calls_max).unwrap_or(usize::MAX);
        Self {
            id,
            remote,
            remote_id,
            bytes_sent: 0,
            bytes_received: 0,
            key,
            initiator,
            phase,
            keys: Keys::None,
            sealed: None,
            identity: Identity::None,
            third: None,
            doubted_until: None,
            start: now,
            peer: None,
            mtu: Mtu::new(SETUP_DATAGRAM_SIZE),
            new_path: None,
            copies: Vec::new(),
            newest_tag: None,
            path_response: None,
            recovery: Recovery::new(now, config, SETUP_DATAGRAM_SIZE as u64),
            received: Received::default(),
            outbox: Outbox::new(SETUP_DATAGRAM_SIZE - SHORT_OVERHEAD),
            intake: Intake::new(id.0, config.message_window, config.message_size_max as u64),
            caller: Caller::new(initiator),
            callee: Callee::new(!initiator, calls_max),
            holdup: HoldUp::new(now),
            heard: now,
            silence: Silence::default(),
            keep: false,
            leaving: false,
            busy: false,
            busy_since: now,
            pinged: now,
            draining: false,
            peer_draining: false,
            ping_due: false,
            max_data_due: true,
            drain_due: false,
            cancels_due: VecDeque::new(),
            grants_due: VecDeque::new(),
            acked: Vec::new(),
            lost: Vec::new(),
        }
    }

    /// Repeats INIT no later than `interval` after the last one, because the peer may have started since.
    pub(crate) fn repeat_init(&mut self, interval: Duration) {
        if let Phase::Connecting { next, backoff, .. } = &mut self.phase
            && interval < *backoff
        {
            (*next, *backoff) = (*next - *backoff + interval, interval);
        }
    }

    pub(crate) const fn is_initiator(&self) -> bool {
        self.initiator
    }

    /// Returns when the setup exchange began.
    pub(crate) const fn start(&self) -> Instant {
        self.start
    }

    pub(crate) const fn is_established(&self) -> bool {
        matches!(self.phase, Phase::Open)
    }

    /// Returns true if a data packet has arrived: the peer has received REPLY or data of this side.
    pub(crate) const fn is_confirmed(&self) -> bool {
        self.is_established() && self.received.largest().is_some()
    }

    /// Returns true while this side waits for the first data packet of a peer that opened the connection.
    pub(crate) const fn is_accepting(&self) -> bool {
        matches!(self.phase, Phase::Accepting { .. })
    }

    /// Returns true if the connection has ended for the layer above.
    pub(crate) const fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Closing { .. } | Phase::Ended { .. } | Phase::Gone)
    }

    /// Returns true if the connection can be removed.
    pub(crate) const fn is_gone(&self) -> bool {
        matches!(self.phase, Phase::Gone)
    }

    /// Returns the parameters that the peer sent in the setup exchange.
    pub(crate) const fn peer(&self) -> Option<&Params> {
        self.peer.as_ref()
    }

    /// Returns true if no call is open in either direction and nothing is unacknowledged.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_over()
            || (self.caller.count() == 0
                && self.callee.open_count() == 0
                && self.outbox.is_empty()
                && self.recovery.is_idle())
    }

    /// Returns true if closing the connection fails no call: it is established, idle and not kept alive.
    pub(crate) fn is_unused(&self) -> bool {
        self.is_established() && !self.keep && self.is_idle()
    }

    /// Returns the bytes of responses that the peer has not acknowledged.
    pub(crate) const fn answer_bytes(&self) -> u64 {
        self.outbox.answer_bytes
    }

    /// Returns true if the last probes were not acknowledged, after the peer had been silent for a while.
    pub(crate) fn is_silent(&self) -> bool {
        self.recovery.pto_count() >= SILENT_PTOS && self.recovery.last_sent() - self.heard >= SILENCE_MIN
    }

    pub(crate) fn info(&self) -> ConnectionInfo {
        ConnectionInfo {
            remote: self.remote,
            client_id: self.peer.as_ref().map_or(0, |peer| peer.client_id),
            epoch: self.peer.as_ref().map_or(0, |peer| peer.epoch),
            established: self.is_established(),
            rtt: self.recovery.rtt.smoothed,
            heard: self.heard,
            compression: self.peer.as_ref().is_some_and(|peer| peer.compression),
            inbound: !self.initiator,
            calling: self.caller.count(),
            serving: self.callee.open_count(),
            bytes_sent: self.bytes_sent,
            bytes_received: self.bytes_received,
            identity: self.identity,
        }
    }

    pub(crate) fn request(&mut self, cx: &mut Cx<'_>, request: Request) -> Result<CallId, SendError> {
        if self.is_over() {
            return Err(SendError::UnknownConnection);
        }
        if self.peer_draining {
            return Err(SendError::Draining);
        }
        let (own, size) = (cx.config, request.body.len());
        let (mut calls_max, mut size_max) = (u64::from(own.calls_max), own.message_size_max as u64);
        if let Some(peer) = &self.peer {
            calls_max = calls_max.min(u64::from(peer.calls_max));
            size_max = size_max.min(peer.message_size_max);
        }
        if size as u64 > size_max {
            return Err(SendError::TooLarge { size, max: usize::try_from(size_max).unwrap_or(usize::MAX) });
        }
        // Cancellations that wait to be sent count too, so that their queue stays bounded during a partition.
        if self.caller.count().max(self.cancels_due.len()) as u64 >= calls_max {
            return Err(SendError::Busy);
        }
        let call = self.caller.open();
        self.repeat_init(SETUP_BACKOFF_REQUEST);
        let Request { method, lane, deadline, idempotent, form, body } = request;
        let head = Head::Request { method, idempotent, form, deadline };
        self.outbox.push(Key { call, response: false }, lane, head, body);
        cx.counters.requests_sent += 1;
        Ok(CallId(call))
    }

    pub(crate) fn respond(&mut self, call: CallId, status: u64, form: Form, body: Bytes) {
        let Some(Serving::Running { lane }) = self.callee.get_mut(call.0) else { return };
        let lane = *lane;
        let size_max = self.peer.as_ref().map_or(0, |peer| peer.message_size_max);
        // The call was executed, so it must not be answered as refused.
        let (status, form, body) = if body.len() as u64 > size_max {
            (status::UNKNOWN_OUTCOME, Form::default(), Bytes::new())
        } else {
            (status, form, body)
        };
        self.answer(call.0, lane, status, form, body);
    }

    /// Returns true if the peer may have received the whole request, and so may have executed it.
    pub(crate) fn may_have_run(&self, call: u64) -> bool {
        self.outbox.may_be_complete(Key { call, response: false })
    }

    pub(crate) fn last_progress(&self, newest: CallId) -> Option<Instant> {
        self.caller.last_progress(newest.0)
    }

    pub(crate) fn cancel(&mut self, cx: &mut Cx<'_>, call: CallId) {
        let key = Key { call: call.0, response: false };
        let is_floor = self.caller.floor() == call.0;
        let Some(arriving) = self.caller.end(call.0) else { return };
        if let Some(arriving) = arriving {
            self.intake.close(cx.budget, arriving.message);
        }
        self.intake.forget(cx.budget, call.0);
        // A request that was never sent needs no CANCEL for its own sake. But its unused number would leave a
        // gap in the peer's table of calls, unless the floor in SEEN passes over it.
        if self.outbox.may_have_reached(key) || !is_floor {
            self.outbox.remove_cancelled(call.0);
            self.cancels_due.push_back(call.0);
        } else {
            self.outbox.remove(key);
        }
    }

    /// Grants memory to a message that waited for it.
    pub(crate) fn grant(&mut self, call: u64) {
        if let Some(size) = self.intake.grant(call) {
            self.grants_due.push_back((call, size));
        }
    }

    pub(crate) fn drain(&mut self) {
        if !self.draining {
            self.draining = true;
            self.drain_due = true;
        }
    }

    /// Asks the peer to make its next call on a new connection. Calls already sent on this one are served; it
    /// is closed after a short silence.
    pub(crate) const fn leave(&mut self) {
        self.leaving = true;
        self.drain_due = true;
    }

    pub(crate) fn close(&mut self, cx: &mut Cx<'_>, code: u64, reason: &str) {
        self.end(cx, LostReason::LocalClose, Some((code, reason)));
    }

    pub(crate) fn abandon(&mut self, cx: &mut Cx<'_>) {
        self.end(cx, LostReason::LocalClose, None);
        if let Phase::Closing { until, .. } = self.phase {
            self.phase = Phase::Ended { until };
        }
    }

    pub(crate) const fn keep(&mut self, keep: bool) {
        self.keep = keep;
    }

    /// Ends the connection because the peer has restarted and no longer knows it.
    pub(crate) fn on_peer_restarted(&mut self, cx: &mut Cx<'_>) {
        self.end(cx, LostReason::PeerRestarted, None);
        self.phase = Phase::Gone;
    }

    /// Updates `busy` and `busy_since`. Must be called after every other method.
    pub(crate) fn settle(&mut self, now: Instant) {
        let busy = self.keep || !self.is_idle();
        if busy && !self.busy {
            self.busy_since = now;
        }
        self.busy = busy;
    }

    /// Returns when [`Conn::on_timeout`] must be called.
    pub(crate) fn timeout(&self, config: &Config) -> Option<Instant> {
        match &self.phase {
            Phase::Connecting { next, deadline, .. } => self.silence_timeout().min(Some(*next.min(deadline))),
            Phase::Accepting { deadline, .. } => Some(*deadline),
            Phase::Closing { until, .. } | Phase::Ended { until } => Some(*until),
            Phase::Gone => None,
            Phase::Open => {
                let mut next = self.silence_end(config);
                let mut consider = |at: Option<Instant>| next = at.map_or(next, |at| at.min(next));
                consider(self.received.deadline());
                consider(self.recovery.timeout());
                consider(self.recovery.pace_timeout());
                consider(self.ping_at(config));
                consider(self.new_path.as_ref().and_then(NewPath::timeout));
                consider(self.third.as_ref().map(|third| third.next.min(third.deadline)));
                consider(self.doubted_until);
                consider(self.silence_timeout());
                Some(next)
            }
        }
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now;
        match &mut self.phase {
            Phase::Connecting { deadline, attempt, .. } if *deadline <= now => {
                let reason = match attempt.supported.take() {
                    Some(supported) => LostReason::Version { supported },
                    None => LostReason::SetupTimeout { encrypted: cx.securities.newest().is_encrypted() },
                };
                self.report(cx, PathNews::Silent { may_move: true });
                self.end(cx, reason, None);
            }
            Phase::Connecting { attempt, due, next, backoff, .. } => {
                if *next <= now {
                    attempt.offers_sent = attempt.offers.len();
                    cx.counters.setups_retransmitted += 1;
                    *due = true;
                    *backoff = (*backoff * SETUP_BACKOFF_FACTOR).min(SETUP_BACKOFF_MAX);
                    *next = now + *backoff;
                }
                self.on_silence_timeout(cx);
            }
            Phase::Accepting { deadline: until, .. }
            | Phase::Closing { until, .. }
            | Phase::Ended { until } => {
                if *until <= now {
                    self.phase = Phase::Gone;
                }
            }
            Phase::Gone => {}
            Phase::Open => self.on_open_timeout(cx),
        }
    }

    fn on_open_timeout(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now;
        if self.silence_end(cx.config) <= now {
            return self.end(cx, LostReason::Timeout, Some((close::IDLE, "idle")));
        }
        if self.doubted_until.is_some_and(|until| until <= now) {
            return self.on_peer_restarted(cx);
        }
        if let Some(third) = &mut self.third {
            if third.deadline <= now {
                // The acceptor has another shared key and cannot read the message, or it is gone.
                return self.end(cx, LostReason::SetupTimeout { encrypted: true }, None);
            }
            third.on_timeout(now);
        }
        self.on_silence_timeout(cx);
        self.received.on_timeout(now);
        let had_failed = self.recovery.batching.has_failed();
        let mut frames = std::mem::take(&mut self.lost);
        let (fired, lost) = self.recovery.on_timeout(now, &mut self.mtu, &mut frames);
        cx.counters.packets_lost += lost;
        cx.counters.pto_expired += u64::from(fired == Fired::Pto);
        self.report_batches(cx, had_failed);
        self.on_mtu_changed(cx);
        self.send_again(cx, &mut frames);
        self.lost = frames;
        if self.new_path.as_mut().is_some_and(|path| path.on_timeout(now)) {
            self.new_path = None;
            cx.counters.paths_failed += 1;
        }
        if self.ping_at(cx.config).is_some_and(|at| at <= now) {
            self.ping_due = !(self.needs_no_answer(cx) && self.received.repeat());
            self.pinged = now;
        }
    }

    /// Returns when the connection is closed for silence. The side that opened a connection closes it when it
    /// is unused. The other side waits longer, so that it does not drop a connection that is needed soon.
    fn silence_end(&self, config: &Config) -> Instant {
        if self.busy {
            return self.heard.max(self.busy_since) + config.idle_timeout;
        }
        let timeout = if self.leaving {
            LEAVE_AFTER
        } else if self.initiator {
            self.peer.as_ref().map_or(config.idle_timeout, |peer| peer.idle_timeout.min(config.idle_timeout))
        } else {
            config.idle_timeout * IDLE_FACTOR_ACCEPTOR
        };
        self.heard.max(self.recovery.last_sent()) + timeout
    }

    /// Returns whether a keep-alive only has to show that this side lives, which costs no answer. A side that
    /// holds thousands of calls does so first, if the next keep-alive leaves time for an answer.
    fn needs_no_answer(&self, cx: &Cx<'_>) -> bool {
        let interval = cx.config.keep_alive.max(KEEP_ALIVE_MIN);
        let silence = cx.now - self.heard.max(self.busy_since);
        !self.initiator && silence < interval * 3 / 2 && cx.config.idle_timeout >= interval * 3
    }

    /// Returns when a silent peer is sent a PING. The side that accepted the connection may have thousands of
    /// them. It sends the PINGs of a whole step together, and before the other side would.
    fn ping_at(&self, config: &Config) -> Option<Instant> {
        if !self.busy || self.ping_due {
            return None;
        }
        let interval = config.keep_alive.max(KEEP_ALIVE_MIN);
        let at = self.heard.max(self.busy_since).max(self.pinged) + interval;
        if self.initiator {
            return Some(at);
        }
        let step = interval / KEEP_ALIVE_STEPS;
        Some(at - step - Duration::from_nanos(at.as_nanos() % step.as_nanos() as u64))
    }

    /// Completes the setup exchange on this side.
    fn establish(&mut self, cx: &mut Cx<'_>) {
        self.phase = Phase::Open;
        self.heard = cx.now;
        self.on_answered(cx);
        let Some(peer) = &self.peer else { return };
        self.recovery.peer_ack_delay = peer.ack_delay_max;
        self.recovery.patient = peer.patience;
        self.received.ecn.wanted = peer.ecn && cx.config.ecn;
        if self.received.ecn.wanted {
            self.recovery.ecn.start();
        }
        let own = cx.config.datagram_size_max.clamp(SETUP_DATAGRAM_SIZE, DATAGRAM_SIZE_CAP);
        self.mtu = Mtu::new(own.min(usize::from(peer.datagram_size_max)));
        cx.counters.connections_established += 1;
        cx.events.push_back(Event::Connected {
            conn: self.id,
            remote: self.remote,
            client_id: peer.client_id,
            epoch: peer.epoch,
            identity: self.identity,
            inbound: !self.initiator,
        });
        // Refuses calls that were made before the peer's limits were known and that exceed them.
        let (calls_max, size_max) = (u64::from(peer.calls_max), peer.message_size_max);
        let refused: Vec<_> = (0_u64..)
            .zip(self.outbox.request_sizes())
            .filter_map(|(index, (call, size))| match () {
                () if size as u64 > size_max => Some((call, status::TOO_LARGE)),
                () if index >= calls_max => Some((call, status::SERVER_BUSY)),
                () => None,
            })
            .collect();
        for (call, status) in refused {
            self.cancel(cx, CallId(call));
            cx.events.push_back(Event::Response {
                conn: self.id,
                call: CallId(call),
                status,
                form: Form::default(),
                body: Bytes::new(),
            });
        }
    }

    /// Ends the connection for the layer above, which gets an event if it knows the connection. With `close`,
    /// the peer is sent a CLOSE.
    fn end(&mut self, cx: &mut Cx<'_>, reason: LostReason, close: Option<(u64, &str)>) {
        if self.is_over() {
            return;
        }
        let established = self.is_established();
        if established || self.initiator {
            let calls = self.caller.calls().map(|call| (CallId(call), self.may_have_run(call))).collect();
            cx.counters.connections_lost += u64::from(established);
            cx.events.push_back(Event::Lost { conn: self.id, reason, calls });
        }
        let until = cx.now + (self.recovery.pto() * 3).min(CLOSING_MAX);
        self.phase = match close {
            _ if !established => Phase::Gone,
            None => Phase::Ended { until },
            Some((code, reason)) => {
                Phase::Closing { code, reason: reason.to_owned(), due: true, repeats: 0, until }
            }
        };
        self.outbox = Outbox::new(0);
        self.intake.end(cx.budget);
        self.grants_due.clear();
        self.caller.clear();
        self.callee.clear();
        self.cancels_due.clear();
    }

    /// Reports a path that loses batches, at the moment when that becomes certain.
    fn report_batches(&self, cx: &mut Cx<'_>, had_failed: bool) {
        if self.recovery.batching.has_failed() && !had_failed {
            cx.counters.batching_failed += 1;
            self.report(cx, PathNews::BatchesLost);
        }
    }

    /// Applies the datagram size that the path is known to carry.
    fn on_mtu_changed(&mut self, cx: &mut Cx<'_>) {
        let payload_max = self.mtu.current() - SHORT_OVERHEAD;
        let before = self.outbox.payload_max();
        if payload_max == before {
            return;
        }
        cx.counters.mtu_raised += u64::from(payload_max > before);
        cx.counters.mtu_lowered += u64::from(payload_max < before);
        self.recovery.set_packet_size(self.mtu.current() as u64);
        self.outbox.set_payload_max(payload_max);
    }

    /// Moves the connection to the new address of the peer, which is now validated.
    fn on_path_validated(&mut self, cx: &mut Cx<'_>, path: &NewPath) {
        self.remote = path.address;
        cx.counters.paths_validated += 1;
        let limit =
            self.peer.as_ref().map_or(SETUP_DATAGRAM_SIZE, |peer| usize::from(peer.datagram_size_max));
        self.mtu =
            Mtu::new(limit.min(cx.config.datagram_size_max.clamp(SETUP_DATAGRAM_SIZE, DATAGRAM_SIZE_CAP)));
        let rtt = path.asked.map(|asked| cx.now - asked);
        self.recovery.on_new_path(cx.now, cx.config, self.mtu.current() as u64, rtt);
        self.on_mtu_changed(cx);
    }

    /// Sends the response to a call that is in the callee's table.
    fn answer(&mut self, call: u64, lane: Lane, status: u64, form: Form, body: Bytes) {
        self.callee.answer(call);
        self.outbox.push(Key { call, response: true }, lane, Head::Response { status, form }, body);
    }

    /// Queues frames again that are lost or may be lost.
    fn send_again(&mut self, cx: &mut Cx<'_>, frames: &mut Vec<SentFrame>) {
        // Each frame is put at the front of its queue, so the oldest must be queued last.
        for frame in frames.drain(..).rev() {
            let again = match frame {
                SentFrame::Message(_) | SentFrame::Part { .. } => self.outbox.on_lost(frame),
                SentFrame::Cancel { call } => {
                    self.cancels_due.push_back(call);
                    true
                }
                SentFrame::Seen { floor } => {
                    self.caller.on_floor_lost(floor);
                    false
                }
                SentFrame::Grant { call, upto } => {
                    let current = self.intake.granted(call) == Some(upto);
                    if current {
                        self.grants_due.push_back((call, upto));
                    }
                    current
                }
                SentFrame::MaxData => {
                    self.max_data_due = true;
                    true
                }
                SentFrame::Drain => {
                    self.drain_due = true;
                    true
                }
                SentFrame::Ack { .. } | SentFrame::Ping | SentFrame::MtuProbe { .. } => false,
            };
            cx.counters.frames_retransmitted += u64::from(again);
        }
    }

    /// Returns the keys that packets are sealed with.
    #[cfg(test)]
    pub(crate) const fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Returns the number of queue entries that wait to be sent.
    #[cfg(test)]
    pub(crate) fn queued(&self) -> usize {
        self.outbox.queued() + self.cancels_due.len() + self.grants_due.len()
    }

    const fn clock(&self, now: Instant) -> Clock {
        Clock { now, start: self.start }
    }
}

/// Time before the first INIT is repeated. One that was lost in a local network is replaced soon.
pub(crate) const SETUP_BACKOFF_MIN: Duration = Duration::from_millis(20);
/// Maximum time between two INITs when a request is made.
const SETUP_BACKOFF_REQUEST: Duration = Duration::from_millis(100);
const SETUP_BACKOFF_MAX: Duration = Duration::from_secs(1);
/// Factor between two such times. Thousands of clients that connect at once get their answers later, and must
/// not bury the peer under repetitions.
const SETUP_BACKOFF_FACTOR: u32 = 4;
/// Cookies that are returned in one attempt; further cookies of the peer are ignored.
const COOKIES_MAX: u32 = 4;
/// Maximum time for which a closed connection keeps its state; the usual time is three probe timeouts (RFC
/// 9000 section 10.2).
const CLOSING_MAX: Duration = Duration::from_secs(3);
/// CLOSE frames that are sent after the first one, in answer to further packets of the peer.
const CLOSE_REPEATS_MAX: u32 = 8;
/// Factor by which the accepting side keeps an unused connection for longer.
const IDLE_FACTOR_ACCEPTOR: u32 = 3;
/// Silence after which a connection is closed that its peer should leave. Lost requests are repeated sooner.
const LEAVE_AFTER: Duration = Duration::from_secs(1);
/// Minimum keep-alive interval. With a shorter one, two endpoints would do little but exchange PINGs.
const KEEP_ALIVE_MIN: Duration = Duration::from_millis(1);
/// Steps in a keep-alive interval. Each is longer than most round trips.
const KEEP_ALIVE_STEPS: u32 = 100;
/// Consecutive probe timeouts after which a peer may count as silent. Two probes follow the first timeout.
const SILENT_PTOS: u32 = 2;
/// Minimum time without a packet after which a peer counts as silent: a busy peer may answer late.
const SILENCE_MIN: Duration = Duration::from_millis(100);
/// Upper limit of the datagram size: UDP over IPv4 carries hardly more.
const DATAGRAM_SIZE_CAP: usize = 65_000;
