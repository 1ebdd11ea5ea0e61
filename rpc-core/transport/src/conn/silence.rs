//! Notices that a peer has stopped answering. The connection only reports it: other paths to the peer are known to the owner
//! of the socket.

use std::net::SocketAddr;
use std::time::Duration;

use rpc_core_runtime::Instant;

use super::{Conn, ConnId, Cx, Phase};

/// News about the path of a connection.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PathNotice {
    /// The connection.
    pub conn: ConnId,
    /// The peer's address.
    pub remote: SocketAddr,
    /// What has happened.
    pub news: PathNews,
}

/// Content of a [`PathNotice`]. Only the last one is also reported for connections that the peer has opened.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathNews {
    /// An answer is overdue.
    Late,
    /// An answer has been overdue for twice that time or more, or the setup is given up. It is repeated at intervals.
    Silent {
        /// The peer would accept the connection's packets from another address.
        may_move: bool,
    },
    /// The peer has answered after one of the above.
    Heard,
    /// The answer to the setup came from this address, and was dropped.
    AnsweredFrom(SocketAddr),
    /// Batches of datagrams are lost, and single ones arrive.
    BatchesLost,
}

/// Intervals that have passed without an expected answer.
#[derive(Debug, Default)]
pub(super) struct Silence {
    /// They are counted and not measured, so that a pause of this process is at most one.
    intervals: u32,
    counted: Instant,
}

impl Conn {
    /// Returns when the present interval of silence ends, if an answer is expected.
    pub(super) fn silence_timeout(&self) -> Option<Instant> {
        let since = match self.phase {
            Phase::Connecting { .. } => self.start,
            _ => self.recovery.waiting_since()?,
        };
        Some(since.max(self.silence.counted) + INTERVAL_MIN.max(self.recovery.pto() * 2))
    }

    pub(super) fn on_silence_timeout(&mut self, cx: &mut Cx<'_>) {
        if self.silence_timeout().is_none_or(|timeout| timeout > cx.now) {
            return;
        }
        self.silence = Silence { intervals: self.silence.intervals.saturating_add(1), counted: cx.now };
        if !self.initiator {
            return;
        }
        // Between its REPLY and the first data packet, an acceptor takes packets only from the address of the INIT.
        let may_be_accepting =
            self.is_established() && !self.is_confirmed() && cx.now - self.heard < ACCEPTING_TIME;
        let news = if self.has_gone_silent() {
            PathNews::Silent { may_move: !may_be_accepting }
        } else {
            PathNews::Late
        };
        self.report(cx, news);
    }

    /// Notes that a packet of this side has arrived. Other packets of the peer do not show that: a path can break in one direction.
    pub(super) fn on_answered(&mut self, cx: &mut Cx<'_>) {
        if std::mem::take(&mut self.silence.intervals) > 0 && self.initiator {
            self.report(cx, PathNews::Heard);
        }
    }

    /// Returns whether the connection is open for calls, and its peer answers.
    pub(crate) const fn takes_calls(&self) -> bool {
        self.is_established() && !self.peer_draining && !self.leaving && !self.has_gone_silent()
    }

    const fn has_gone_silent(&self) -> bool {
        self.silence.intervals >= SILENT_INTERVALS
    }

    /// Sends a packet that needs an answer at once, because this side has another address now.
    pub(crate) fn on_moved(&mut self) {
        match &mut self.phase {
            Phase::Connecting { attempt, due, .. } => {
                // Cookies are bound to an address.
                attempt.cookies = 0;
                *due = true;
            }
            _ => self.recovery.allow_probe(),
        }
    }

    pub(crate) fn report(&self, cx: &mut Cx<'_>, news: PathNews) {
        if cx.notices.len() < NOTICES_MAX {
            cx.notices.push_back(PathNotice { conn: self.id, remote: self.remote, news });
        }
    }
}

/// Shortest interval. A busy peer acknowledges packets much sooner.
const INTERVAL_MIN: Duration = Duration::from_millis(500);
/// Intervals after which a path counts as silent.
const SILENT_INTERVALS: u32 = 2;
/// Time after which an acceptor forgets an unfinished setup, by default.
const ACCEPTING_TIME: Duration = Duration::from_secs(5);
/// Notices that are kept for an owner who does not read them.
const NOTICES_MAX: usize = 1_024;
