//! Packets outside of connections: setup exchange, version negotiation, cookies, resets (rpc-core/PROTOCOL.md,
//! section 3).
//!
//! Setup packets carry no requests. A packet that cannot be read is not answered, so an endpoint with a key
//! looks dead to a peer with another one. An address that is not validated is sent at most three times the
//! bytes that came from it: one packet, of at most the same size, for an INIT of full size, and a reset that
//! is shorter than the packet it answers. Limits for half-open exchanges, in total and for each IP address,
//! bound the state that is kept.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use rpc_core_runtime::Instant;

use super::{Conn, ConnId, Cx, Endpoint, PathNews, Way, cx};
use crate::conn::{Accepted, Attempt, Offer, SETUP_BACKOFF_MIN};
use crate::security::{
    CookieKey, Handshake, Identity, KeyId, KeySet, PLAIN_MODE, Pending, Prologue, Security,
};
use crate::wire::packet::{self, LONG_HEADER_SIZE, LongKind, RESET_SIZE, SHORT_HEADER_SIZE};
use crate::wire::seal::{self, Keys};
use crate::wire::setup::{self, Init, Message, Params, VERSIONS};
use crate::wire::{Malformed, SETUP_DATAGRAM_SIZE, VERSION};

/// Header of a setup packet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Long {
    pub(super) kind: LongKind,
    pub(super) version: u32,
    pub(super) dcid: u64,
    pub(super) scid: u64,
}

/// Begins the setup exchange of a new connection.
pub(super) fn attempt(endpoint: &mut Endpoint, id: ConnId, remote: SocketAddr) -> Attempt {
    let prologue = Prologue::new(VERSION, id.0, VERSIONS);
    let params = params(endpoint).payload(None);
    let routed = endpoint.security.routed(remote);
    let securities = routed.as_ref().unwrap_or(&endpoint.keys.securities).clone();
    let mut offers = Vec::new();
    if endpoint.security.has_third_message() {
        // The shared key is not needed before the third message. The acceptor chooses one of those that are named here.
        let named: Vec<u8> =
            securities.iter().rev().filter_map(Security::key_id).flat_map(|id| id.0).collect();
        offers.push(offer(securities.newest(), None, &prologue, ephemeral(endpoint), &named));
    } else {
        // An acceptor is silent about a key that it does not have, so each key has an INIT of its own.
        for security in securities.iter().rev() {
            offers.push(offer(security, security.key_id(), &prologue, ephemeral(endpoint), &params));
        }
    }
    Attempt::new(offers, params, routed)
}

/// Begins a handshake, whose first message has `payload`.
fn offer(
    security: &Security,
    key: Option<KeyId>,
    prologue: &Prologue,
    ephemeral: [u8; 32],
    payload: &[u8],
) -> Offer {
    let started = Handshake::initiate(security, prologue, ephemeral)
        .and_then(|mut handshake| Ok((handshake.write(payload)?, handshake)));
    // The first message uses only local data, so no peer can make it fail.
    let (message, handshake) = started.expect("a handshake with keys of the right length begins");
    let init = Init {
        versions: VERSIONS.to_vec(),
        mode: security.wire_mode(),
        cookie: Bytes::new(),
        message: message.into(),
    };
    Offer { key, init, handshake }
}

/// Handles a setup packet.
pub(super) fn on_datagram(endpoint: &mut Endpoint, now: Instant, way: Way, header: Long, datagram: &Bytes) {
    match header.kind {
        LongKind::Init | LongKind::Reply
            if datagram.len() < SETUP_DATAGRAM_SIZE
                && (header.kind, header.dcid == 0) != (LongKind::Init, false) =>
        {
            endpoint.counters.dropped_truncated += 1;
        }
        LongKind::Init if header.version != VERSION && header.dcid == 0 => {
            // Another version may have another checksum, so only the size is checked.
            endpoint.counters.dropped_unknown_version += 1;
            send_stray(endpoint, way, packet::version_negotiation(header.version, header.scid));
        }
        LongKind::Init | LongKind::Reply | LongKind::Retry if header.version != VERSION => {
            endpoint.counters.dropped_unknown_version += 1;
        }
        LongKind::Init | LongKind::Reply | LongKind::Retry | LongKind::VersionNegotiation => {
            let Some(body) = seal::checked(datagram, LONG_HEADER_SIZE) else {
                endpoint.counters.dropped_bad_checksum += 1;
                return;
            };
            if let Err(Malformed(_)) = on_body(endpoint, now, way, header, &body) {
                endpoint.counters.dropped_bad_frame += 1;
            }
        }
    }
}

fn on_body(
    endpoint: &mut Endpoint,
    now: Instant,
    way: Way,
    header: Long,
    body: &Bytes,
) -> Result<(), Malformed> {
    match header.kind {
        LongKind::Init if header.dcid == 0 => return on_init(endpoint, now, way, header, Init::read(body)?),
        LongKind::Init => return on_third(endpoint, now, way.remote, header, &Message::read(body)?),
        LongKind::Reply => return on_reply(endpoint, now, way.remote, header, &Message::read(body)?),
        LongKind::Retry => {
            let cookie = setup::read_retry(body)?;
            if initiating(endpoint, now, way.remote, header.dcid) {
                endpoint.with(now, ConnId(header.dcid), |conn, cx| conn.on_retry(cx, cookie));
            }
        }
        LongKind::VersionNegotiation => {
            let versions = packet::read_versions(body)?;
            if initiating(endpoint, now, way.remote, header.dcid) {
                let id = ConnId(header.dcid);
                endpoint.with(now, id, |conn, cx| conn.on_version_negotiation(cx, versions));
            }
        }
    }
    Ok(())
}

/// Handles a data packet without a connection: it is a reset, or may be answered with one.
pub(super) fn on_unknown(
    endpoint: &mut Endpoint,
    now: Instant,
    way: Way,
    dcid: u64,
    pn_low: u32,
    datagram: &Bytes,
) {
    let of_clients = endpoint.keys.client_resets.iter().filter(|key| key.is_some());
    let reset = endpoint
        .keys
        .resets
        .iter()
        .chain(of_clients)
        .find_map(|key| packet::read_reset(datagram, key.as_ref()));
    let is_plain = reset.is_none();
    let plain_reset = || packet::read_reset(datagram, None).filter(|_| endpoint.security.has_directory());
    if let Some((remote_id, pn_low)) = reset.or_else(plain_reset) {
        let id = endpoint.by_remote.get(&(way.remote, remote_id)).copied();
        if let Some(id) = id
            && let Some(slot) = endpoint.conns.get_mut(&id)
            && (!is_plain || slot.conn.key.is_none())
            && slot.conn.on_reset(&mut cx!(endpoint, now), pn_low)
        {
            endpoint.counters.resets_received += 1;
            endpoint.settle(now, id);
        } else {
            endpoint.counters.dropped_unknown_connection += 1;
        }
        return;
    }
    // With encryption, the seal cannot be checked without the keys of the connection.
    if !endpoint.security.is_encrypted() && seal::checked(datagram, SHORT_HEADER_SIZE).is_none() {
        endpoint.counters.dropped_bad_checksum += 1;
        return;
    }
    endpoint.counters.dropped_unknown_connection += 1;
    send_reset(endpoint, now, way, dcid, pn_low, datagram);
}

/// Tells the sender of a data packet that it has no connection here.
pub(super) fn send_reset(
    endpoint: &mut Endpoint,
    now: Instant,
    way: Way,
    dcid: u64,
    pn_low: u32,
    datagram: &Bytes,
) {
    // Shorter than the packet it answers, or two endpoints could answer each other for ever.
    if datagram.len() <= RESET_SIZE {
        return;
    }
    if !endpoint.resets.take(now) {
        endpoint.counters.dropped_resets_max += 1;
        return;
    }
    endpoint.counters.resets_sent += 1;
    if endpoint.security.has_directory() && seal::checked(datagram, SHORT_HEADER_SIZE).is_some() {
        let reset = packet::reset(dcid, pn_low, None, &mut endpoint.random);
        return send_stray(endpoint, way, reset);
    }
    let is_client = endpoint.keys.accepts_clients() && dcid & 1 == 1;
    let keys = if is_client { &endpoint.keys.client_resets } else { &endpoint.keys.resets };
    // The key of a forgotten connection is unknown. Two resets are still less than three times the packet.
    let resets = keys.map(|key| packet::reset(dcid, pn_low, key.as_ref(), &mut endpoint.random));
    for reset in resets.iter() {
        send_stray(endpoint, way, reset.clone());
    }
}

/// Ends all connections of `client_id` that belong to another process than `epoch`.
///
/// Called when a data packet has shown that this process is running; an INIT alone could be years old.
pub(super) fn end_older_epochs(endpoint: &mut Endpoint, now: Instant, client_id: u128, epoch: u64) {
    let same_client: Vec<_> =
        endpoint.by_client.range((client_id, 0)..=(client_id, u64::MAX)).map(|entry| entry.1).collect();
    for id in same_client {
        let other = endpoint.conns.get(&id).and_then(|slot| slot.conn.peer()).map(|peer| peer.epoch);
        if other.is_some_and(|other| other != epoch) {
            endpoint.with(now, ConnId(id), Conn::on_peer_restarted);
        }
    }
}

/// Rate limit for resets, so that packets of unknown connections cannot keep this endpoint busy.
#[derive(Debug)]
pub(super) struct ResetBudget {
    left: u32,
    refilled: Instant,
}

impl Default for ResetBudget {
    fn default() -> Self {
        Self { left: RESETS_MAX, refilled: Instant::default() }
    }
}

impl ResetBudget {
    fn take(&mut self, now: Instant) -> bool {
        if now - self.refilled >= RESETS_PERIOD {
            *self = Self { left: RESETS_MAX, refilled: now };
        }
        let left = self.left > 0;
        self.left = self.left.saturating_sub(1);
        left
    }
}

fn on_init(
    endpoint: &mut Endpoint,
    now: Instant,
    way: Way,
    header: Long,
    init: Init,
) -> Result<(), Malformed> {
    if header.scid == 0 {
        return Err(Malformed("INIT without an id"));
    }
    if setup::best_version(&init.versions, VERSIONS) != Some(header.version) {
        endpoint.counters.dropped_downgrade += 1;
        return Ok(());
    }
    let has_mode = |security: &&Security| security.wire_mode() == init.mode;
    let further: Vec<Security> = endpoint.keys.further.iter().filter(has_mode).cloned().collect();
    if further.is_empty() && endpoint.security.accepted(init.mode).is_none() {
        endpoint.counters.dropped_wrong_mode += 1;
        return Ok(());
    }
    if let Some(slot) =
        endpoint.by_remote.get(&(way.remote, header.scid)).and_then(|id| endpoint.conns.get_mut(id))
    {
        if !slot.conn.on_init_again(&init.message) {
            endpoint.counters.dropped_wrong_epoch += 1;
        }
        let id = slot.conn.id.0;
        endpoint.settle(now, id);
        return Ok(());
    }
    if !admit(endpoint, now, way, header.scid, &init.cookie) {
        return Ok(());
    }
    let id = ConnId(endpoint.unused_id(further.is_empty() && init.mode != endpoint.security.wire_mode()));
    let mut accepted = None;
    for security in candidates(&endpoint.keys.securities, header, &init).into_iter().chain(further) {
        accepted = accept(endpoint, &security, now, id, header, &init)?;
        if accepted.is_some() {
            break;
        }
    }
    let Some(accepted) = accepted else {
        endpoint.counters.dropped_bad_seal += 1;
        return Ok(());
    };
    // The address is proven and the INIT is valid, so another client may lose its connection for it.
    if has_all_guests(endpoint) && !endpoint.make_room(now, true) {
        endpoint.counters.dropped_connections_max += 1;
        return Ok(());
    }
    let mut conn = Conn::accept(&cx!(endpoint, now), id, way.remote, header.scid, accepted);
    if endpoint.draining {
        conn.drain();
    }
    endpoint.insert(now, conn, way.local, true);
    // If the peer has just started, the INITs of this side are lost.
    if let Some(id) = endpoint.by_remote.get(&(way.remote, 0)).copied() {
        endpoint.with(now, ConnId(id), |conn, _| conn.repeat_init(SETUP_BACKOFF_MIN));
    }
    Ok(())
}

/// Returns true if another setup exchange may begin. If not, drops the INIT or answers it with a cookie.
fn admit(endpoint: &mut Endpoint, now: Instant, way: Way, scid: u64, cookie: &Bytes) -> bool {
    if endpoint.accepting >= ACCEPTING_MAX {
        endpoint.counters.dropped_connections_max += 1;
        return false;
    }
    let config = &endpoint.config;
    let of_address = endpoint.by_address.get(&way.remote.ip()).copied().unwrap_or_default();
    let address_max = config.connections_per_address_max;
    if (of_address.open >= address_max && address_max < config.connections_max)
        || of_address.accepting >= config.half_open_per_address_max
    {
        endpoint.counters.dropped_address_max += 1;
        return false;
    }
    if endpoint.accepting < config.cookies_above && !has_all_guests(endpoint) {
        return true;
    }
    let key = endpoint.cookie_key.take().unwrap_or_else(|| CookieKey::new(&random_key(endpoint)));
    let retry = (!key.check(now, way.remote, scid, cookie))
        .then(|| setup::retry(scid, &key.make(now, way.remote, scid)));
    endpoint.cookie_key = Some(key);
    let Some(retry) = retry else { return true };
    endpoint.counters.cookies_sent += 1;
    send_stray(endpoint, way, retry);
    false
}

/// Returns true if a further connection needs the place of another one.
fn has_all_guests(endpoint: &Endpoint) -> bool {
    endpoint.guests.len() >= GUESTS_MAX
}

/// Returns the protections with which an INIT may have been made, in the order in which they are tried.
fn candidates(securities: &KeySet<Security>, header: Long, init: &Init) -> Vec<Security> {
    let mut candidates: Vec<_> =
        securities.iter().rev().filter_map(|it| it.accepted(init.mode)).cloned().collect();
    if let [new, _] = &candidates[..]
        && new.has_third_message()
    {
        // Either key can read this first message, so its payload decides. A client that names no key keeps
        // the old one. The ephemeral key is not used for reading.
        let prologue = Prologue::new(header.version, header.scid, &init.versions);
        let named = Handshake::accept(new, &prologue, [0; 32]).and_then(|mut it| it.read(&init.message));
        let named = named.unwrap_or_default();
        let has_new = new.key_id().is_some_and(|id| named.chunks(KeyId::SIZE).any(|named| named == id.0));
        candidates.remove(usize::from(has_new));
    }
    candidates
}

/// Reads message 1 and writes message 2; returns `None` if message 1 cannot be read.
fn accept(
    endpoint: &mut Endpoint,
    security: &Security,
    now: Instant,
    id: ConnId,
    header: Long,
    init: &Init,
) -> Result<Option<Accepted>, Malformed> {
    let prologue = Prologue::new(header.version, header.scid, &init.versions);
    let ephemeral = ephemeral(endpoint);
    let payload = params(endpoint).payload(Some(id.0));
    let reply = |message: Vec<u8>| {
        Message { mode: security.wire_mode(), message: message.into() }.reply(header.scid, id.0)
    };
    if security.has_third_message() {
        let Ok((pending, second)) = Pending::new(security, &prologue, ephemeral, &init.message, &payload)
        else {
            return Ok(None);
        };
        return Ok(Some(Accepted {
            first: init.message.clone(),
            setup: reply(second),
            pending: Some(pending),
            params: None,
            identity: Identity::None,
            key: security.key_id(),
            keys: Keys::None,
        }));
    }
    let opened = Handshake::accept(security, &prologue, ephemeral)
        .and_then(|mut handshake| Ok((handshake.read(&init.message)?, handshake)));
    let Ok((first, mut handshake)) = opened else { return Ok(None) };
    let params = Params::read_only(first)?;
    let Ok(second) = handshake.write(&payload) else { return Ok(None) };
    Ok(Some(Accepted {
        first: init.message.clone(),
        setup: reply(second),
        pending: None,
        params: Some(params),
        identity: handshake.identity(),
        key: security.key_id(),
        keys: Keys::new(now, handshake.secrets()),
    }))
}

fn on_third(
    endpoint: &mut Endpoint,
    now: Instant,
    from: SocketAddr,
    header: Long,
    third: &Message,
) -> Result<(), Malformed> {
    let is_accepted = endpoint.security.accepted(third.mode).is_some();
    match endpoint.conns.get_mut(&header.dcid) {
        None => endpoint.counters.dropped_unknown_connection += 1,
        Some(slot) if slot.conn.remote != from => endpoint.counters.dropped_unexpected_address += 1,
        Some(slot) if !slot.inbound || slot.conn.remote_id != header.scid => {
            endpoint.counters.dropped_unexpected += 1;
        }
        Some(_) if !is_accepted => endpoint.counters.dropped_wrong_mode += 1,
        Some(slot) => {
            let result = slot.conn.on_third(&mut cx!(endpoint, now), &third.message);
            endpoint.settle(now, header.dcid);
            return result;
        }
    }
    Ok(())
}

fn on_reply(
    endpoint: &mut Endpoint,
    now: Instant,
    from: SocketAddr,
    header: Long,
    reply: &Message,
) -> Result<(), Malformed> {
    if !initiating(endpoint, now, from, header.dcid) {
        return Ok(());
    }
    let Some(slot) = endpoint.conns.get_mut(&header.dcid) else { return Ok(()) };
    let is_plain_route = endpoint.security.has_directory() && slot.conn.key.is_none();
    let offered_mode = if is_plain_route { PLAIN_MODE } else { endpoint.security.wire_mode() };
    if reply.mode != offered_mode {
        endpoint.counters.dropped_wrong_mode += 1;
        return Ok(());
    }
    let result = slot.conn.on_reply(&mut cx!(endpoint, now), &reply.message);
    if result == Ok(true) {
        // The entry exists only if the peer used one id twice.
        endpoint.by_remote.entry((from, slot.conn.remote_id)).or_insert(header.dcid);
        if endpoint.by_remote.get(&(from, 0)) == Some(&header.dcid) {
            endpoint.by_remote.remove(&(from, 0));
        }
    }
    endpoint.settle(now, header.dcid);
    result.map(|_| ())
}

/// Returns true if connection `id` to `from` waits for the answer to its INIT; otherwise counts the reason.
fn initiating(endpoint: &mut Endpoint, now: Instant, from: SocketAddr, id: u64) -> bool {
    match endpoint.conns.get(&id) {
        None => endpoint.counters.dropped_unknown_connection += 1,
        Some(slot) if slot.conn.remote != from => {
            endpoint.counters.dropped_unexpected_address += 1;
            // Only a receiver of the INIT knows the id.
            if slot.conn.remote_id == 0 {
                slot.conn.report(&mut cx!(endpoint, now), PathNews::AnsweredFrom(from));
            }
        }
        Some(slot) if slot.conn.remote_id != 0 => endpoint.counters.dropped_unexpected += 1,
        Some(_) => return true,
    }
    false
}

fn params(endpoint: &Endpoint) -> Params {
    let config = &endpoint.config;
    let datagram_size = config.datagram_size_max.max(SETUP_DATAGRAM_SIZE);
    Params {
        epoch: endpoint.epoch,
        client_id: endpoint.client_id,
        datagram_size_max: u16::try_from(datagram_size).unwrap_or(u16::MAX),
        message_size_max: config.message_size_max as u64,
        calls_max: config.calls_max,
        ack_delay_max: config.ack_delay_max,
        idle_timeout: config.idle_timeout,
        compression: config.compression,
        ecn: config.ecn,
        patience: true,
    }
}

/// Returns a private key for one handshake. Without encryption, no random numbers are drawn.
fn ephemeral(endpoint: &mut Endpoint) -> [u8; 32] {
    if endpoint.security.is_encrypted() { random_key(endpoint) } else { [0; 32] }
}

fn random_key(endpoint: &mut Endpoint) -> [u8; 32] {
    let mut key = [0; 32];
    for part in key.as_chunks_mut().0 {
        *part = (endpoint.random)().to_be_bytes();
    }
    key
}

fn send_stray(endpoint: &mut Endpoint, way: Way, datagram: Vec<u8>) {
    if endpoint.stray.len() < STRAY_MAX {
        endpoint.stray.push_back((way, datagram));
    }
}

/// Datagrams outside of connections that may wait to be sent; further ones are dropped.
const STRAY_MAX: usize = 256;
/// Connections that may wait for their first data packet, each with some KiB. Above the limit an INIT is
/// dropped. The connections are dropped after the setup timeout. INITs from forged addresses fill no more
/// than [`Config::cookies_above`](super::Config).
const ACCEPTING_MAX: usize = 10_000;
/// Connections that may be open above [`Config::connections_max`](super::Config::connections_max); most of
/// their calls are refused. If none of them is idle, an INIT is dropped.
const GUESTS_MAX: usize = 256;
/// Resets that may be sent in one period.
const RESETS_MAX: u32 = 100;
const RESETS_PERIOD: Duration = Duration::from_millis(100);
