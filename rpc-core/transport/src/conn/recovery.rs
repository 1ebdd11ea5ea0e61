//! Retransmission over UDP, as in QUIC (RFC 9002): tracks the packets that are not acknowledged yet, and decides when they are lost.
//!
//! A packet is lost if later ones were acknowledged ([`Recovery::on_ack`]). If no acknowledgement comes at all, the probe timeout
//! (PTO) fires ([`Recovery::on_timeout`]). Either way its frames are sent again, in a new packet. `acks` sends the acknowledgements,
//! and `callee` drops repeated requests.

use std::collections::VecDeque;
use std::time::Duration;

use rpc_core_runtime::Instant;

use super::acks::LATE_MAX;
use super::batching::Batching;
use super::config::Config;
use super::congestion::{Acked, Controller, Lost, Marked, RateSample};
use super::ecn::Marking;
use super::mtu::Mtu;
use super::pacer::Pacer;
use super::sent::SentFrame;
use crate::wire::frame::{Ack, Marks};
use crate::wire::{Ecn, Malformed, SETUP_DATAGRAM_SIZE};

/// Measured round trip time, RFC 9002 section 5.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rtt {
    pub(super) smoothed: Duration,
    variation: Duration,
    latest: Duration,
    pub(super) min: Duration,
    measured: bool,
}

impl Rtt {
    fn new(initial: Duration) -> Self {
        Self { smoothed: initial, variation: initial / 2, latest: initial, min: initial, measured: false }
    }

    /// Adds a measurement; `ack_delay` is the delay that the peer reported.
    pub(super) fn update(&mut self, latest: Duration, ack_delay: Duration) {
        self.latest = latest;
        if !self.measured {
            *self = Self { smoothed: latest, variation: latest / 2, latest, min: latest, measured: true };
            return;
        }
        self.min = self.min.min(latest);
        let adjusted = if latest >= self.min + ack_delay { latest - ack_delay } else { latest };
        self.variation = (self.variation * 3 + self.smoothed.abs_diff(adjusted)) / 4;
        self.smoothed = (self.smoothed * 7 + adjusted) / 8;
    }

    /// Returns how long to wait for an acknowledgement before a probe is sent (RFC 9002 section 6.2.1).
    fn pto(&self, ack_delay_max: Duration) -> Duration {
        self.smoothed + (self.variation * 4).max(GRANULARITY) + ack_delay_max
    }

    /// Returns the age at which a packet is lost if a later one was acknowledged (RFC 9002 section 6.1.2).
    fn loss_delay(&self) -> Duration {
        (self.smoothed.max(self.latest) * 9 / 8).max(GRANULARITY)
    }
}

/// Packets in flight, and their timers.
///
/// The bytes and packets in flight are those of the live packets in `sent`, whose numbers ascend.
/// `Recovery::check` states it.
#[derive(Debug)]
pub(super) struct Recovery {
    /// Ack-eliciting packets, in ascending order of their numbers. The first one is live, except while an
    /// acknowledgement is handled.
    sent: VecDeque<SentPacket>,
    pn_next: u64,
    largest_acked: Option<u64>,
    bytes_in_flight: u64,
    packets_in_flight: usize,
    /// Packets in flight whose loss only this side would notice.
    awaited_in_flight: usize,
    awaited_acked: u64,
    /// The peer acknowledges packets late if it would notice their loss itself.
    pub(super) patient: bool,
    /// When the oldest packet below `largest_acked` counts as lost.
    loss_at: Option<Instant>,
    last_sent: Instant,
    pto_count: u32,
    pto_max: Duration,
    /// Packets that may be sent regardless of the congestion window.
    probes: u32,
    /// Maximum delay of the peer's acknowledgements.
    pub(super) peer_ack_delay: Duration,
    pub(super) rtt: Rtt,
    congestion: Box<dyn Controller>,
    /// Packets with lower numbers took another path.
    path_start: u64,
    pacer: Pacer,
    delivery: Delivery,
    pub(super) ecn: Marking,
    pub(super) batching: Batching,
    /// Empty vectors for reuse.
    spare: Vec<Vec<SentFrame>>,
}

#[derive(Debug)]
struct SentPacket {
    pn: u64,
    time: Instant,
    size: u64,
    frames: Vec<SentFrame>,
    /// The packet is neither acknowledged nor lost yet.
    live: bool,
    /// The acknowledgement is expected soon.
    awaited: bool,
    marked: bool,
    /// It was sent with others in one system call.
    batched: bool,
    /// Delivery state when the packet was sent.
    delivery: Delivery,
}

/// Delivery state from which the delivery rate is computed (draft-cheng-iccrg-delivery-rate-estimation
/// section 3).
#[derive(Clone, Copy, Debug)]
struct Delivery {
    /// Bytes acknowledged so far.
    bytes: u64,
    /// When the last of them were acknowledged.
    time: Instant,
    /// When the newest packet of that acknowledgement was sent.
    first_sent: Instant,
    /// Until this many bytes are acknowledged, samples are limited by the application.
    application_limited: u64,
}

impl Delivery {
    const fn new(now: Instant) -> Self {
        Self { bytes: 0, time: now, first_sent: now, application_limited: 0 }
    }

    /// Returns the rate sample of a packet that was sent at `sent` in this state; `after` is the state now.
    fn sample(&self, sent: Instant, after: &Self) -> RateSample {
        RateSample {
            delivered_before: self.bytes,
            bytes: after.bytes - self.bytes,
            interval: (sent - self.first_sent).max(after.time - self.time),
            application_limited: self.application_limited > self.bytes,
        }
    }
}

/// Effect of a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fired {
    Nothing,
    /// Frames of lost packets were added.
    Loss,
    /// The probe timeout expired. Frames of the oldest packets in flight were added, which may be lost.
    Pto,
}

impl Recovery {
    pub(super) fn new(now: Instant, config: &Config, packet_size: u64) -> Self {
        Self {
            sent: VecDeque::new(),
            pn_next: 0,
            largest_acked: None,
            bytes_in_flight: 0,
            packets_in_flight: 0,
            awaited_in_flight: 0,
            awaited_acked: 0,
            patient: false,
            loss_at: None,
            last_sent: now,
            pto_count: 0,
            pto_max: config.pto_max,
            probes: 0,
            peer_ack_delay: config.ack_delay_max,
            rtt: Rtt::new(config.initial_rtt),
            congestion: config.congestion.start(packet_size),
            path_start: 0,
            pacer: Pacer::default(),
            delivery: Delivery::new(now),
            ecn: Marking::default(),
            batching: Batching::default(),
            spare: Vec::new(),
        }
    }

    /// Sets the size of the next packets.
    pub(super) fn set_packet_size(&mut self, packet_size: u64) {
        self.congestion.set_packet_size(packet_size);
    }

    /// Returns the number of the next packet. Each is used once, because [`Recovery::on_sent`] or
    /// [`Recovery::on_sent_untracked`] follows.
    pub(super) const fn pn_next(&self) -> u64 {
        self.pn_next
    }

    /// Returns the largest packet number that the peer has acknowledged.
    pub(super) const fn largest_acked(&self) -> Option<u64> {
        self.largest_acked
    }

    /// Returns how many packets were acknowledged whose acknowledgement was expected soon.
    pub(super) const fn awaited_acked(&self) -> u64 {
        self.awaited_acked
    }

    pub(super) const fn probing(&self) -> bool {
        self.probes > 0
    }

    /// Returns true if an ack-eliciting packet of `size` bytes may be sent now.
    pub(super) fn may_send(&mut self, now: Instant, size: u64) -> bool {
        if self.probing() {
            return true;
        }
        let window = self.congestion.window();
        if self.bytes_in_flight + size > window {
            return false;
        }
        if self.rtt.smoothed < PACED_RTT_MIN {
            return true;
        }
        let rate = self.congestion.pacing_rate().unwrap_or_else(|| {
            let nanos = self.rtt.smoothed.as_nanos();
            u64::try_from(u128::from(window) * 1_250_000_000 / nanos).unwrap_or(u64::MAX)
        });
        self.pacer.may_send(now, size, rate)
    }

    /// Notes that the application has little to send: rate samples taken now say little about the path.
    pub(super) fn on_application_limited(&mut self) {
        self.delivery.application_limited = self.delivery.bytes + self.bytes_in_flight.max(1);
    }

    /// Resets all measurements, because the peer has moved to another address. `rtt` is the first round trip
    /// time on the new path, if it was measured.
    pub(super) fn on_new_path(
        &mut self,
        now: Instant,
        config: &Config,
        packet_size: u64,
        rtt: Option<Duration>,
    ) {
        self.rtt = Rtt::new(config.initial_rtt);
        if let Some(rtt) = rtt {
            self.rtt.update(rtt, Duration::ZERO);
        }
        self.congestion = config.congestion.start(packet_size);
        self.pacer = Pacer::default();
        self.path_start = self.pn_next;
        self.delivery = Delivery { bytes: self.delivery.bytes, ..Delivery::new(now) };
        self.pto_count = 0;
        self.ecn.on_new_path();
        self.batching = Batching::default();
    }

    /// Returns when a packet may be sent that has to wait for the pacer.
    pub(super) const fn pace_timeout(&self) -> Option<Instant> {
        self.pacer.timeout()
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.packets_in_flight == 0
    }

    pub(super) const fn last_sent(&self) -> Instant {
        self.last_sent
    }

    /// Returns since when packets have been in flight without any of them being acknowledged.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        (self.packets_in_flight > 0).then_some(self.delivery.time)
    }

    /// Lets one packet pass the congestion window. It is a PING if there is nothing else to send.
    pub(super) fn allow_probe(&mut self) {
        self.probes = self.probes.max(1);
    }

    /// Returns the number of probe timeouts since the last acknowledgement.
    pub(super) const fn pto_count(&self) -> u32 {
        self.pto_count
    }

    /// Returns the probe timeout without backoff.
    pub(super) fn pto(&self) -> Duration {
        self.rtt.pto(self.peer_ack_delay)
    }

    /// Returns an empty vector for the frames of the next packet.
    pub(super) fn frames(&mut self) -> Vec<SentFrame> {
        self.spare.pop().unwrap_or_default()
    }

    /// Takes a vector of [`Recovery::frames`] back for reuse.
    pub(super) fn recycle(&mut self, mut frames: Vec<SentFrame>) {
        if self.spare.len() < SPARE_MAX {
            frames.clear();
            self.spare.push(frames);
        }
    }

    /// Tracks the next packet, which was sent and is ack-eliciting.
    pub(super) fn on_sent(&mut self, now: Instant, size: u64, frames: Vec<SentFrame>) {
        if self.packets_in_flight == 0 {
            (self.delivery.time, self.delivery.first_sent) = (now, now);
        }
        let mark = self.ecn.mark();
        self.ecn.on_sent(mark);
        let awaited = !(self.patient && is_watched_by_peer(&frames));
        self.sent.push_back(SentPacket {
            pn: self.pn_next,
            time: now,
            size,
            frames,
            live: true,
            awaited,
            marked: mark != Ecn::NotEct,
            batched: false,
            delivery: self.delivery,
        });
        self.pn_next += 1;
        self.bytes_in_flight += size;
        self.packets_in_flight += 1;
        self.awaited_in_flight += usize::from(awaited);
        self.last_sent = now;
        self.probes = self.probes.saturating_sub(1);
        self.pacer.on_sent(size);
        self.congestion.on_sent(now, size, self.bytes_in_flight);
    }

    /// Notes that the last `count` packets were sent as a batch.
    pub(super) fn on_batch(&mut self, count: u64) {
        let first = self.pn_next.saturating_sub(count);
        for packet in self.sent.iter_mut().rev().take_while(|packet| packet.pn >= first) {
            packet.batched = true;
        }
    }

    /// Watches all packets in flight: the peer repeated a request, so the last responses may be lost.
    pub(super) fn watch_all(&mut self) {
        self.sent.iter_mut().filter(|packet| packet.live).for_each(|packet| packet.awaited = true);
        self.awaited_in_flight = self.packets_in_flight;
    }

    /// Counts the next packet, which was sent with `mark` and will not be acknowledged.
    pub(super) const fn on_sent_untracked(&mut self, mark: Ecn) {
        self.ecn.on_sent(mark);
        self.pn_next += 1;
    }

    /// Handles an acknowledgement and its ECN counts. Appends the frames that arrived to `acked` and those
    /// that now count as lost to `lost`; returns the number of lost packets.
    pub(super) fn on_ack(
        &mut self,
        now: Instant,
        ack: &Ack,
        marks: Option<Marks>,
        mtu: &mut Mtu,
        acked: &mut Vec<SentFrame>,
        lost: &mut Vec<SentFrame>,
    ) -> Result<u64, Malformed> {
        if ack.largest >= self.pn_next {
            return Err(Malformed("acknowledgement of a packet that was never sent"));
        }
        let limited = self.bytes_in_flight * 2 >= self.congestion.window();
        let mut newest = None::<(Instant, Delivery, bool)>;
        let waited = Duration::from_micros(ack.delay_us);
        let (before, mut packets, mut marked) = (self.delivery.bytes, 0_u64, 0);
        for (start, end) in ack.ranges() {
            let mut index = self.sent.partition_point(|packet| packet.pn < start);
            while let Some(packet) = self.sent.get_mut(index).filter(|packet| packet.pn <= end) {
                index += 1;
                if !packet.live {
                    continue;
                }
                packet.live = false;
                let frames = std::mem::take(&mut packet.frames);
                let (time, size, delivery) = (packet.time, packet.size, packet.delivery);
                self.bytes_in_flight -= size;
                self.packets_in_flight -= 1;
                self.awaited_in_flight -= usize::from(packet.awaited);
                self.awaited_acked += u64::from(packet.awaited);
                self.delivery.bytes += size;
                let (pn, same_path) = (packet.pn, packet.pn >= self.path_start);
                mtu.on_packet_acked(size);
                if packet.batched {
                    self.batching.on_acked(pn);
                } else {
                    self.batching.on_single_acked(size);
                }
                // After a long acknowledgement delay, the measured time says little about the path.
                if pn == ack.largest && same_path && (packet.awaited || waited <= self.peer_ack_delay) {
                    self.rtt.update(now - time, waited.min(self.peer_ack_delay));
                }
                packets += 1;
                marked += u64::from(packet.marked && same_path);
                if same_path && newest.is_none_or(|(newest, ..)| newest <= time) {
                    newest = Some((time, delivery, packet.awaited));
                }
                acked.extend_from_slice(&frames);
                self.recycle(frames);
            }
        }
        self.ecn.on_ack(marks, self.largest_acked <= Some(ack.largest), marked);
        if packets == 0 {
            return Ok(0);
        }
        self.delivery.time = now;
        if let Some((newest_sent, delivery, was_awaited)) = newest {
            self.delivery.first_sent = newest_sent;
            let way = now - newest_sent;
            let rtt_latest = if was_awaited { way } else { way.saturating_sub(waited).max(self.rtt.min) };
            self.congestion.on_ack(&Acked {
                now,
                bytes: self.delivery.bytes - before,
                newest_sent,
                in_flight: self.bytes_in_flight,
                limited,
                rtt: self.rtt.smoothed,
                rtt_latest,
                delivered: self.delivery.bytes,
                sample: delivery.sample(newest_sent, &self.delivery),
            });
            let news = self.ecn.news();
            if news > 0 {
                let bytes = (self.delivery.bytes - before) / packets * news.min(packets);
                let in_flight = self.bytes_in_flight;
                self.congestion.on_marked(&Marked { now, packets: news, bytes, newest_sent, in_flight });
            }
        }
        self.largest_acked = self.largest_acked.max(Some(ack.largest));
        self.pto_count = 0;
        self.probes = 0;
        let count = self.detect_lost(now, mtu, lost);
        self.trim();
        Ok(count)
    }

    /// Returns when [`Recovery::on_timeout`] must be called.
    pub(super) fn timeout(&self) -> Option<Instant> {
        if self.loss_at.is_some() {
            return self.loss_at;
        }
        let late = if self.awaited_in_flight > 0 { Duration::ZERO } else { LATE_MAX };
        (self.packets_in_flight > 0).then(|| self.last_sent + self.pto_with_backoff() + late)
    }

    /// Handles expired timers: declares packets lost, or allows two probes with the oldest frames.
    pub(super) fn on_timeout(
        &mut self,
        now: Instant,
        mtu: &mut Mtu,
        frames: &mut Vec<SentFrame>,
    ) -> (Fired, u64) {
        self.pacer.on_timeout(now);
        if self.timeout().is_none_or(|timeout| timeout > now) {
            return (Fired::Nothing, 0);
        }
        if self.loss_at.is_some() {
            let count = self.detect_lost(now, mtu, frames);
            self.trim();
            return (Fired::Loss, count);
        }
        self.pto_count = self.pto_count.saturating_add(1);
        self.congestion.on_pto();
        self.ecn.on_pto(self.pto_count);
        self.probes = PROBES;
        // The timer must not fire again before a probe is sent.
        self.last_sent = now;
        // Send the contents of the oldest unacknowledged packets again.
        for packet in self.sent.iter().filter(|packet| packet.live).take(PROBES as usize) {
            frames.extend_from_slice(&packet.frames);
        }
        if self.sent.iter().any(|packet| packet.live && packet.batched && self.batching.is_suspect(packet.pn))
        {
            self.batching.pause(now);
        }
        if self.sent.iter().any(|packet| packet.live && packet.size > SETUP_DATAGRAM_SIZE as u64) {
            mtu.on_pto(self.pto_count);
        }
        (Fired::Pto, 0)
    }

    fn pto_with_backoff(&self) -> Duration {
        let pto = self.pto();
        let doubled = pto.saturating_mul(1_u32.checked_shl(self.pto_count).unwrap_or(u32::MAX));
        doubled.min(self.pto_max.max(pto))
    }

    /// Declares packets lost (RFC 9002 section 6.1): by packet number, or by age.
    fn detect_lost(&mut self, now: Instant, mtu: &mut Mtu, lost: &mut Vec<SentFrame>) -> u64 {
        self.loss_at = None;
        let Some(largest) = self.largest_acked else { return 0 };
        let delay = self.rtt.loss_delay();
        let (mut count, mut bytes, mut latest) = (0, 0, None);
        for index in 0..self.sent.len() {
            let packet = &mut self.sent[index];
            if packet.pn >= largest {
                break;
            }
            if !packet.live {
                continue;
            }
            if packet.pn + PACKET_THRESHOLD > largest && packet.time + delay > now {
                self.loss_at = Some(packet.time + delay);
                break;
            }
            packet.live = false;
            count += 1;
            // The loss of an MTU probe is only a sign of its size, and a loss on another path is no sign of
            // this one's state.
            if let Some(SentFrame::MtuProbe { size }) = packet.frames.first() {
                mtu.on_lost(now, *size as usize);
            } else if packet.pn >= self.path_start {
                bytes += packet.size;
                latest = Some(packet.time);
                // Batches are suspected before the size is.
                if packet.batched && self.batching.is_suspect(packet.pn) {
                    self.batching.on_lost(now, packet.pn, self.pn_next);
                } else {
                    mtu.on_packet_lost(packet.size);
                }
            }
            self.bytes_in_flight -= packet.size;
            self.packets_in_flight -= 1;
            self.awaited_in_flight -= usize::from(packet.awaited);
            let frames = std::mem::take(&mut packet.frames);
            lost.extend_from_slice(&frames);
            self.recycle(frames);
        }
        if let Some(newest_sent) = latest {
            let in_flight = self.bytes_in_flight;
            self.congestion.on_loss(&Lost { now, bytes, newest_sent, in_flight });
        }
        count
    }

    fn trim(&mut self) {
        while self.sent.front().is_some_and(|packet| !packet.live) {
            self.sent.pop_front();
        }
        self.check();
    }

    /// Checks that what is in flight is what was sent and is neither acknowledged nor lost.
    fn check(&self) {
        let (packets, bytes) = (self.packets_in_flight, self.bytes_in_flight);
        assert!(
            (packets == 0) == self.sent.is_empty() && (bytes == 0) == self.sent.is_empty(),
            "{packets} packets with {bytes} bytes count as in flight, and {} are tracked",
            self.sent.len()
        );
        let live = || self.sent.iter().filter(|packet| packet.live);
        debug_assert_eq!((packets, bytes), (live().count(), live().map(|packet| packet.size).sum()));
        debug_assert_eq!(self.awaited_in_flight, live().filter(|packet| packet.awaited).count());
        debug_assert!(self.sent.iter().is_sorted_by(|one, next| one.pn < next.pn));
    }
}

/// Returns true if a packet has only responses and is the first to acknowledge something: if it is lost, the
/// peer repeats its request.
fn is_watched_by_peer(frames: &[SentFrame]) -> bool {
    matches!(frames.first(), Some(SentFrame::Ack { awaited: true, .. }))
        && frames[1..].iter().all(|frame| match frame {
            SentFrame::Message(key) => key.response,
            SentFrame::Seen { .. } => true,
            _ => false,
        })
}

/// Granularity of timers (RFC 9002 kGranularity).
const GRANULARITY: Duration = Duration::from_millis(1);
/// Difference to the largest acknowledged number at which a packet counts as lost (RFC 9002
/// kPacketThreshold).
const PACKET_THRESHOLD: u64 = 3;
/// Minimum round trip time for pacing: below it, timers are too coarse.
const PACED_RTT_MIN: Duration = Duration::from_millis(1);
/// Packets sent when the probe timeout expires.
const PROBES: u32 = 2;
/// Vectors kept for reuse.
const SPARE_MAX: usize = 64;

#[cfg(test)]
mod tests;
