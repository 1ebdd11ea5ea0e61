//! Time for which a node has a request to itself, before another node is asked as well. This module has no
//! I/O: the time and the signs of the node are its input.
//!
//! | the node | has the request to itself |
//! | --- | --- |
//! | has no connection | for 200 ms, and for up to 130 ms if it is the first one and never answered before |
//! | does not answer a probe | for 470 ms; the probe begins after 200 ms |
//! | answers probes, but reaches no quorum | for 1 s |
//! | reaches a quorum | for half of the request's time |
//! | reaches a quorum, and is the leader | until the deadline: large answers are sent in turn |
//! | reaches a quorum, and the request enters the log | until the deadline: no other node can do more |
//! | is in a slow transfer with this client | while that makes progress: a second one would share the link |
//!
//! These times begin when an answer is due. A node may hold the request of a watch, and costs no probes
//! meanwhile: its answer, or another sign of it, is due 3.2 s after its last packet.

use std::time::Duration;

use rpc_core::rpc::retry::Backoff;
use rpc_core::runtime::Instant;

use crate::request::inner::PROBE_TIMEOUT;
use crate::request::router::Signs;

/// Time without an answer after which a node is probed.
const SILENCE_MAX: Duration = Duration::from_millis(200);
/// Time after which the result of a probe is known.
const PROBE_TIME: Duration = PROBE_TIMEOUT.saturating_add(Duration::from_millis(20));
/// Pauses between the result of a probe and the next probe. They grow with the time that the request waits.
const PROBES: Backoff = Backoff::new(Duration::from_millis(150), Duration::from_secs(8));
/// Time for a node that answers probes, but is not known to reach a quorum.
const ALIVE_MAX: Duration = Duration::from_secs(1);
/// Time without a packet after which a node that holds a request counts as silent. It exceeds the keep-alive
/// time of the transport (3 s).
pub(super) const HEARD_MAX: Duration = Duration::from_millis(3_200);

/// Kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The request enters the log, and contains data.
    Write,
    /// The request enters the log, and is small.
    Proposal,
    /// The request is small.
    Question,
    /// The request is small, and a node may hold it for this time before it answers.
    /// The deadline counts from the last sign of the node that holds the request.
    Watching(Duration),
}

/// Result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Advice {
    /// The node has more time.
    Wait,
    /// The node has more time, and the deadline of the request counts from now.
    Prolong,
    /// The node has more time, and must be probed now.
    Probe,
    /// Another node should be asked as well.
    AskAnother,
}

/// Patience with one node that was asked.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    kind: Kind,
    /// Time until which the node may hold the request.
    held_until: Instant,
    /// Time at which the answer is due, or another sign of the node.
    pub(super) due: Instant,
    awaited: Awaited,
    /// Time until which `awaited` should have happened, and of the next check.
    pub(super) check_at: Instant,
    probes: Backoff,
    /// Time of the last check that found a slow transfer.
    transferring: Option<Instant>,
}

/// Event for which a node has time.
#[derive(Clone, Copy, Debug)]
enum Awaited {
    /// A connection to a node that never answered.
    Connection,
    Answer,
    ProbeResult,
}

impl Patience {
    /// Starts with a request that is sent at `now`. A node that never answered has only the time `connecting`
    /// for its connection.
    pub(super) fn new(kind: Kind, now: Instant, connecting: Option<Duration>) -> Self {
        let held_until = match kind {
            Kind::Watching(time) => now + time,
            _ => now,
        };
        let due = held_until.min(now + HEARD_MAX);
        let silent_at = due + SILENCE_MAX;
        let (awaited, check_at) = match connecting {
            Some(time) => (Awaited::Connection, silent_at.min(now + time)),
            None => (Awaited::Answer, silent_at),
        };
        Self { kind, held_until, due, awaited, check_at, probes: PROBES, transferring: None }
    }

    /// Decides what to do about a node that has not answered until `check_at`.
    pub(super) fn check(&mut self, now: Instant, deadline: Instant, node: Signs) -> Advice {
        let due = node.heard.map_or(self.due, |heard| self.held_until.min(heard + HEARD_MAX));
        if due > self.due {
            (self.due, self.awaited, self.check_at) = (due, Awaited::Answer, due + SILENCE_MAX);
            return if matches!(self.kind, Kind::Watching(_)) { Advice::Prolong } else { Advice::Wait };
        }
        let end = self.end(deadline, node);
        if node.has_failed || now >= end {
            // This node is checked again if there is no other one.
            (self.awaited, self.check_at) = (Awaited::Answer, now + ALIVE_MAX);
            return Advice::AskAnother;
        }
        let (advice, awaited, check_at) = match self.awaited {
            Awaited::Connection => (Advice::Wait, Awaited::Answer, self.due + SILENCE_MAX),
            Awaited::Answer => (Advice::Probe, Awaited::ProbeResult, now + PROBE_TIME),
            Awaited::ProbeResult => (Advice::Wait, Awaited::Answer, now + self.probes.exact()),
        };
        (self.awaited, self.check_at) = (awaited, check_at.min(end));
        advice
    }

    /// Gives the node more time if a slow transfer with it has just advanced, at `progress`. Returns whether it has.
    pub(super) fn note_progress(&mut self, now: Instant, progress: Option<Instant>) -> bool {
        if progress.is_none_or(|progress| now - progress >= ALIVE_MAX) {
            return false;
        }
        self.transferring = Some(now);
        self.due = self.due.max(now);
        self.awaited = Awaited::Answer;
        self.check_at = self.due + SILENCE_MAX;
        true
    }

    /// Returns whether the link was busy with a slow transfer until shortly before `now`.
    pub(super) fn was_transferring(&self, now: Instant) -> bool {
        self.transferring.is_some_and(|checked| now - checked < ALIVE_MAX)
    }

    /// Returns the time until which a node that answers probes has the request to itself.
    fn end(&self, deadline: Instant, node: Signs) -> Instant {
        let alive = self.due + ALIVE_MAX;
        match self.kind {
            _ if !node.reaches_quorum => alive,
            Kind::Write | Kind::Proposal => deadline,
            _ if node.leads => deadline,
            _ => alive.max(self.due + (deadline - self.due) / 2),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    /// Signs of a node that answers probes.
    const ALIVE: Signs =
        Signs { heard: Some(Instant::from_nanos(0)), has_failed: false, reaches_quorum: false, leads: false };
    const SERVING: Signs = Signs { reaches_quorum: true, ..ALIVE };
    const LEADING: Signs = Signs { leads: true, ..SERVING };

    /// Returns when a node with these signs is probed, and when another one is asked, in milliseconds. The
    /// request is sent at 0, and has a timeout of 5 s.
    fn steps(
        kind: Kind,
        connecting: Option<u64>,
        signs: impl Fn(Instant) -> Signs,
    ) -> (Vec<u64>, Option<u64>) {
        let mut patience = Patience::new(kind, at(0), connecting.map(Duration::from_millis));
        let (mut probes, mut deadline) = (Vec::new(), at(5_000));
        while patience.check_at < deadline {
            let now = patience.check_at;
            let ms = now.as_nanos() / 1_000_000;
            match patience.check(now, deadline, signs(now)) {
                Advice::Wait => {}
                Advice::Prolong => deadline = now + Duration::from_secs(5),
                Advice::Probe => probes.push(ms),
                Advice::AskAnother => return (probes, Some(ms)),
            }
        }
        (probes, None)
    }

    #[test]
    fn a_node_has_the_request_to_itself_for_as_long_as_it_can_best_serve_it() {
        for (kind, node, expected) in [
            (Kind::Question, ALIVE, Some(1_000)),
            (Kind::Write, ALIVE, Some(1_000)),
            (Kind::Question, SERVING, Some(2_500)),
            (Kind::Question, LEADING, None),
            (Kind::Proposal, SERVING, None),
            (Kind::Write, SERVING, None),
        ] {
            assert_eq!(steps(kind, None, |_| node).1, expected, "{kind:?} {node:?}");
        }
    }

    #[test]
    fn a_node_that_has_failed_is_left_at_the_next_check() {
        let unconnected = |_| Signs { heard: None, has_failed: true, ..LEADING };
        assert_eq!(steps(Kind::Write, None, unconnected), (vec![], Some(200)));
        assert_eq!(steps(Kind::Write, Some(90), unconnected), (vec![], Some(90)));
        assert_eq!(steps(Kind::Write, Some(900), unconnected), (vec![], Some(200)));
        let fails_probe = |now| Signs { has_failed: now >= at(450), ..LEADING };
        assert_eq!(steps(Kind::Write, Some(90), fails_probe), (vec![200], Some(470)));
    }

    #[test]
    fn a_request_that_waits_costs_fewer_and_fewer_probes() {
        assert_eq!(steps(Kind::Write, None, |_| SERVING).0, [200, 620, 1_190, 2_060, 3_530]);
    }

    #[test]
    fn a_node_that_holds_a_watch_is_probed_only_after_it_fell_silent() {
        let watch = Kind::Watching(Duration::from_secs(10));
        let dies =
            |now: Instant| Signs { heard: Some(now.min(at(4_000))), has_failed: now > at(7_600), ..ALIVE };
        assert_eq!(steps(watch, None, dies), (vec![7_400], Some(7_670)));
        // The answer was due after ten seconds.
        let lives = |now| Signs { heard: Some(now), ..ALIVE };
        assert_eq!(steps(watch, None, lives), (vec![10_200, 10_620], Some(11_000)));
    }
}
