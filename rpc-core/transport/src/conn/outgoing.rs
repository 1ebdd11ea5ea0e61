//! Assembly of outgoing packets.

use std::net::SocketAddr;

use rpc_core_runtime::Instant;

use super::outbox::Packet;
use super::{CLOSE_REPEATS_MAX, Conn, Cx, Phase, SentFrame};
use crate::wire::Ecn;
use crate::wire::frame::{self, NUMBERS_SIZE_MAX};
use crate::wire::packet::{ACK_ELICITING_SIZE_MIN, Header, SHORT_HEADER_SIZE};
use crate::wire::seal::{Rotation, TAG_SIZE};
use crate::wire::status;

/// Datagram that was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Packed {
    /// The datagram is full, and there is more to send.
    pub(crate) more: bool,
    /// Destination address.
    pub(crate) destination: SocketAddr,
    pub(crate) ecn: Ecn,
}

impl Packed {
    /// Describes a datagram without a mark.
    const fn plain(destination: SocketAddr) -> Self {
        Self { more: false, destination, ecn: Ecn::NotEct }
    }
}

impl Conn {
    /// Appends the next datagram to `buf`; returns `None` if there is nothing to send now. With `fill`, a
    /// datagram that others follow is padded to its full size, so that one system call sends all of them.
    pub(crate) fn pack(&mut self, cx: &mut Cx<'_>, fill: bool, buf: &mut Vec<u8>) -> Option<Packed> {
        match &mut self.phase {
            Phase::Connecting { attempt, due, sent, .. } => {
                if !*due {
                    return None;
                }
                buf.extend_from_slice(&attempt.offers[attempt.next_offer].init.datagram(self.id.0));
                attempt.next_offer = (attempt.next_offer + 1) % attempt.offers_sent;
                if attempt.next_offer == 0 {
                    *due = false;
                    *sent += 1;
                }
                Some(Packed::plain(self.remote))
            }
            Phase::Accepting { accepted, due, .. } => {
                if !std::mem::take(due) {
                    return None;
                }
                buf.extend_from_slice(&accepted.setup);
                Some(Packed::plain(self.remote))
            }
            Phase::Open => {
                self.rotate(cx);
                let alone = if buf.is_empty() { self.pack_alone(cx.now, buf) } else { None };
                let anything = alone.is_none() && self.wants_to_send();
                if anything { self.pack_open(cx.now, fill, buf) } else { alone }
            }
            Phase::Closing { code, reason, due, repeats, .. } => {
                if !*due || *repeats > CLOSE_REPEATS_MAX {
                    return None;
                }
                *due = false;
                *repeats += 1;
                let start = buf.len();
                let dcid = self.remote_id;
                Header::Short { dcid, pn_low: self.recovery.pn_next() as u32 }.put(buf);
                frame::put_close(buf, *code, reason.as_bytes());
                self.finish(start, buf);
                self.recovery.on_sent_untracked(Ecn::NotEct);
                Some(Packed::plain(self.remote))
            }
            Phase::Ended { .. } | Phase::Gone => None,
        }
    }

    /// Returns whether several datagrams may be sent with one system call.
    pub(crate) fn may_batch(&self, now: Instant) -> bool {
        self.recovery.batching.is_allowed(now)
    }

    /// Notes that the last `count` datagrams are sent with one system call.
    pub(crate) fn on_batch(&mut self, count: usize) {
        self.recovery.on_batch(count as u64);
    }

    fn pack_open(&mut self, now: Instant, fill: bool, buf: &mut Vec<u8>) -> Option<Packed> {
        let (start, ecn) = (buf.len(), self.recovery.ecn.mark());
        let end = start + self.mtu.current() - TAG_SIZE;
        Header::Short { dcid: self.remote_id, pn_low: self.recovery.pn_next() as u32 }.put(buf);
        let mut frames = self.recovery.frames();
        if self.received.is_owed() {
            frames.push(self.received.put(now, buf));
        }
        let (before, mut more) = (frames.len(), false);
        if self.recovery.may_send(now, self.mtu.current() as u64) {
            more = self.put_frames(now, &mut Packet { buf, end, frames: &mut frames });
            if more {
                self.mtu.on_full_packet();
            } else {
                self.recovery.on_application_limited();
            }
            let confirm = self.received.is_due() && self.received.wants_confirmation();
            if frames.len() == before && (self.ping_due || self.recovery.probing() || confirm) {
                frame::put_ping(buf);
                frames.push(SentFrame::Ping);
            }
        }
        let ack_eliciting = frames.len() > before;
        if !ack_eliciting && !self.received.is_due() {
            buf.truncate(start);
            self.recovery.recycle(frames);
            return None;
        }
        if before > 0 {
            self.received.on_sent();
        }
        if more && fill {
            buf.resize(end, 0);
        }
        if ack_eliciting {
            self.ping_due = false;
            self.finish(start, buf);
            self.recovery.on_sent(now, (buf.len() - start) as u64, frames);
        } else {
            self.seal(start, buf);
            self.recovery.on_sent_untracked(ecn);
            self.recovery.recycle(frames);
        }
        Some(Packed { more, destination: self.remote, ecn })
    }

    /// Appends a datagram that cannot share a system call, because it has another destination or size.
    fn pack_alone(&mut self, now: Instant, buf: &mut Vec<u8>) -> Option<Packed> {
        if let Some(third) = self.third.as_mut().filter(|third| third.due) {
            third.due = false;
            buf.extend_from_slice(&third.datagram);
            return Some(Packed::plain(self.remote));
        }
        if let Some((destination, data)) = self.path_response.take() {
            return Some(self.pack_path(destination, buf, |buf| frame::put_path_response(buf, data)));
        }
        let wait = self.recovery.pto();
        if let Some(mut path) = self.new_path.take_if(|path| path.may_send(PATH_PACKET_SIZE)) {
            let packed =
                self.pack_path(path.address, buf, |buf| frame::put_path_challenge(buf, path.challenge));
            path.on_sent(now, buf.len(), wait);
            self.new_path = Some(path);
            return Some(packed);
        }
        let (size, counted) = (self.mtu.probe(now)?, self.mtu.current() as u64);
        if self.recovery.probing() || !self.recovery.may_send(now, counted) {
            return None;
        }
        Header::Short { dcid: self.remote_id, pn_low: self.recovery.pn_next() as u32 }.put(buf);
        frame::put_ping(buf);
        buf.resize(size - TAG_SIZE, 0);
        self.seal(0, buf);
        let mut frames = self.recovery.frames();
        frames.push(SentFrame::MtuProbe { size: size as u32 });
        let ecn = self.recovery.ecn.mark();
        self.recovery.on_sent(now, counted, frames);
        self.mtu.on_sent();
        Some(Packed { ecn, ..Packed::plain(self.remote) })
    }

    /// Appends a packet with one path frame. It is not tracked: challenges have a timer of their own.
    fn pack_path(
        &mut self,
        destination: SocketAddr,
        buf: &mut Vec<u8>,
        put: impl FnOnce(&mut Vec<u8>),
    ) -> Packed {
        Header::Short { dcid: self.remote_id, pn_low: self.recovery.pn_next() as u32 }.put(buf);
        put(buf);
        self.finish(0, buf);
        self.recovery.on_sent_untracked(Ecn::NotEct);
        Packed::plain(destination)
    }

    /// Returns true if anything is to be sent except a delayed acknowledgement.
    fn wants_to_send(&self) -> bool {
        self.max_data_due
            || self.drain_due
            || self.ping_due
            || self.recovery.probing()
            || self.received.is_due()
            || !self.cancels_due.is_empty()
            || !self.grants_due.is_empty()
            || self.outbox.has_queued()
    }

    /// Appends ack-eliciting frames; returns true if one did not fit.
    fn put_frames(&mut self, now: Instant, packet: &mut Packet<'_>) -> bool {
        let before = packet.frames.len();
        if std::mem::take(&mut self.max_data_due) {
            frame::put_max_data(packet.buf, self.intake.window());
            packet.frames.push(SentFrame::MaxData);
        }
        if std::mem::take(&mut self.drain_due) {
            frame::put_drain(packet.buf, self.callee.largest(), 0);
            packet.frames.push(SentFrame::Drain);
        }
        while let Some(call) = self.cancels_due.front().copied() {
            if packet.buf.len() + NUMBERS_SIZE_MAX > packet.end {
                return true;
            }
            self.cancels_due.pop_front();
            frame::put_cancel(packet.buf, call, status::CANCELLED - status::CODE_BASE);
            packet.frames.push(SentFrame::Cancel { call });
        }
        while let Some((call, upto)) = self.grants_due.front().copied() {
            if packet.buf.len() + NUMBERS_SIZE_MAX > packet.end {
                return true;
            }
            self.grants_due.pop_front();
            // Only the last GRANT of a message is still valid.
            if self.intake.granted(call) == Some(upto) {
                frame::put_grant(packet.buf, call, upto);
                packet.frames.push(SentFrame::Grant { call, upto });
            }
        }
        let more = self.outbox.fill(packet, self.clock(now));
        if packet.frames.len() > before
            && let Some(floor) = self.caller.floor_due()
            && packet.buf.len() + NUMBERS_SIZE_MAX <= packet.end
        {
            frame::put_seen(packet.buf, floor);
            packet.frames.push(SentFrame::Seen { floor });
            self.caller.on_floor_sent(floor);
        }
        more
    }

    /// Pads and seals a packet. A stateless reset may answer it, and must be shorter.
    fn finish(&mut self, start: usize, buf: &mut Vec<u8>) {
        const SIZE_MIN: usize = ACK_ELICITING_SIZE_MIN - TAG_SIZE;
        const { assert!(SIZE_MIN > SHORT_HEADER_SIZE) };
        if buf.len() - start < SIZE_MIN {
            buf.resize(start + SIZE_MIN, 0);
        }
        self.seal(start, buf);
    }

    /// Seals a packet under the next number. Two packets under one number and key would reveal both.
    fn seal(&mut self, start: usize, buf: &mut Vec<u8>) {
        let pn = self.recovery.pn_next();
        assert!(self.sealed < Some(pn), "packet number {pn} is used twice");
        self.sealed = Some(pn);
        self.keys.seal(pn, buf, start, SHORT_HEADER_SIZE);
    }

    /// Switches to the next key if the current one was used for long enough.
    fn rotate(&mut self, cx: &mut Cx<'_>) {
        let rotation =
            Rotation { packets_max: cx.config.key_packets_max.max(1), age_max: cx.config.key_age_max };
        let (next, acked) = (self.recovery.pn_next(), self.recovery.largest_acked());
        cx.counters.key_rotations += u64::from(self.keys.rotate(cx.now, next, acked, rotation));
    }
}

/// Maximum size of a packet with one path frame.
const PATH_PACKET_SIZE: usize = if SHORT_HEADER_SIZE + 9 + TAG_SIZE > ACK_ELICITING_SIZE_MIN {
    SHORT_HEADER_SIZE + 9 + TAG_SIZE
} else {
    ACK_ELICITING_SIZE_MIN
};
