//! Space in the session table: the lifetime of new sessions, and the removal of unused ones.
//!
//! While the table is more than half full, new sessions have a shorter lifetime ([`lifetime`]), and the
//! leader closes them as soon as it has ended. A client knows the lifetime of its session, so its tokens need
//! not be valid any longer.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use raft_types::{ListedSession, SessionTable, SessionsEnded};
use rpc_core::runtime::{Instant, Runtime};

use crate::command::Reply;
use crate::lifecycle::{Lifecycle, Running};
use crate::machine::StateMachine;
use crate::outcome::ReadError;
use crate::requests::proposals::Proposals;
use crate::requests::reads;
use crate::state::any_machine::AnyEngine;
use crate::state::client_command::ClientCommand;
use crate::state::session::{SessionUse, lifetime};

/// Returns the number of sessions at which the table is full, by the machine's limit or this node's memory.
pub(crate) fn capacity(engine: &AnyEngine) -> usize {
    engine.machine.sessions_max().min(engine.sessions().sessions + engine.room_for_sessions())
}

/// Returns whether this node has the memory for the session of `nonce`. A renewal needs none.
pub(crate) fn has_memory_for(engine: &AnyEngine, nonce: u128) -> bool {
    engine.room_for_sessions() > 0 || engine.look_at_sessions(|table| table.find_opener([nonce]).is_some())
}

/// Returns the nonce with which to open a session for a client's `nonce`, and the lifetime of that session.
pub(crate) fn place(engine: &AnyEngine, nonce: u128) -> (u128, Duration) {
    let Some(minutes) = lifetime::shortened(engine.sessions().sessions, capacity(engine)) else {
        return (nonce, longest(engine));
    };
    // A client that repeats the request must get the session that it already has.
    let opener = engine.look_at_sessions(|table| table.find_opener(lifetime::forms(nonce)));
    let nonce = opener.unwrap_or_else(|| lifetime::marked(nonce, minutes));
    (nonce, lifetime_of(nonce, longest(engine)))
}

/// Closes sessions whose shortened lifetime has ended, while this node is the leader and the table is more
/// than half full.
pub(crate) async fn keep(lifecycle: Arc<Lifecycle>, running: Running, proposals: Arc<Proposals>) {
    let mut times = LogTimes::default();
    while lifecycle.pause(LOOK_INTERVAL).await {
        let (engine, now) = (&lifecycle.engine, lifecycle.runtime.now());
        times.note(now, engine.applied().time_ms);
        if !running.leads() || lifetime::shortened(engine.sessions().sessions, capacity(engine)).is_none() {
            continue;
        }
        let is_over = |session: &SessionUse| {
            let minutes = lifetime::minutes(session.nonce);
            let since = minutes.and_then(|minutes| times.at(now - of_minutes(minutes)));
            since.is_some_and(|since_ms| session.last_use_ms < since_ms)
        };
        let over = engine.look_at_sessions(|table| ids(table.by_id().filter(is_over).take(ENDS_PER_LOOK)));
        let ended = end(&lifecycle.runtime, &proposals, &over, now + LOOK_INTERVAL).await.ended;
        if ended > 0 {
            tracing::info!(ended, "ended sessions whose lifetime was over: the session table is filling up");
        }
    }
}

/// Returns the size of the table and up to `count` sessions, starting with the one unused for the longest
/// time.
pub(crate) fn list(lifecycle: &Lifecycle, count: usize) -> SessionTable {
    let (engine, time_ms, longest) =
        (&lifecycle.engine, lifecycle.estimate_clock_ms(), longest(&lifecycle.engine));
    let listed = |session: SessionUse| ListedSession {
        session: session.session,
        unused_ms: time_ms.saturating_sub(session.last_use_ms),
        lifetime_ms: lifetime_of(session.nonce, longest).as_millis() as u64,
        outcomes: session.records as u64,
    };
    let longest_unused = engine.look_at_sessions(|table| table.by_use().take(count).map(listed).collect());
    let (sessions, sessions_max) = (engine.sessions().sessions, capacity(engine));
    let lifetime = lifetime::shortened(sessions, sessions_max).map_or(longest, of_minutes).min(longest);
    SessionTable {
        sessions: sessions as u64,
        sessions_max: sessions_max as u64,
        lifetime_ms: lifetime.as_millis() as u64,
        longest_unused,
    }
}

/// Ends the session with this id, if there is one, whichever client uses it.
pub(crate) async fn end_one(
    lifecycle: &Lifecycle,
    proposals: &Proposals,
    session: u64,
    deadline: Instant,
) -> Result<SessionsEnded, ReadError> {
    reads::catch_up(lifecycle, proposals, deadline).await?;
    let known = lifecycle.engine.look_at_sessions(|table| ids(table.find(session).into_iter()));
    Ok(end(&lifecycle.runtime, proposals, &known, deadline).await)
}

/// Ends the sessions that have not been used for `unused`, starting with the one unused for the longest time,
/// until `deadline`.
pub(crate) async fn end_unused(
    lifecycle: &Lifecycle,
    proposals: &Proposals,
    unused: Duration,
    deadline: Instant,
) -> Result<SessionsEnded, ReadError> {
    // A node that lags behind could consider a session unused although it is in use.
    reads::catch_up(lifecycle, proposals, deadline).await?;
    let unused_ms = u64::try_from(unused.as_millis()).unwrap_or(u64::MAX);
    let Some(since_ms) = lifecycle.estimate_clock_ms().checked_sub(unused_ms) else {
        return Ok(SessionsEnded::default());
    };
    let is_unused = |session: &SessionUse| session.last_use_ms <= since_ms;
    let unused = lifecycle.engine.look_at_sessions(|table| ids(table.by_use().take_while(is_unused)));
    Ok(end(&lifecycle.runtime, proposals, &unused, deadline).await)
}

/// Ends `sessions`, several at a time.
async fn end(runtime: &Runtime, proposals: &Proposals, sessions: &[u64], deadline: Instant) -> SessionsEnded {
    let mut ended = 0;
    for some in sessions.chunks(ENDS_AT_ONCE) {
        if runtime.now() + END_TIME_MIN >= deadline {
            break;
        }
        let closes = some.iter().map(|&session| proposals.settle(ClientCommand::Close { session }, deadline));
        let answers = join_all(closes).await;
        ended += answers.iter().filter(|it| matches!(it, Ok(Reply::Closed | Reply::SessionExpired))).count();
    }
    SessionsEnded { ended: ended as u64, left: (sessions.len() - ended) as u64 }
}

fn ids(sessions: impl Iterator<Item = SessionUse>) -> Vec<u64> {
    sessions.map(|session| session.session).collect()
}

fn lifetime_of(nonce: u128, longest: Duration) -> Duration {
    lifetime::minutes(nonce).map_or(longest, of_minutes).min(longest)
}

fn longest(engine: &AnyEngine) -> Duration {
    Duration::from_millis(engine.sessions().lifetime_ms)
}

fn of_minutes(minutes: u16) -> Duration {
    Duration::from_secs(u64::from(minutes) * 60)
}

/// Log time at earlier times of this node's monotonic clock. If the last use of a session is before the log
/// time recorded at some moment, the session has not been used since that moment, whatever the wall clocks of
/// the leaders showed.
#[derive(Debug, Default)]
struct LogTimes {
    seen: VecDeque<(Instant, u64)>,
}

impl LogTimes {
    /// Records the current log time. Removes records older than the longest shortened lifetime.
    fn note(&mut self, now: Instant, time_ms: u64) {
        self.seen.push_back((now, time_ms));
        while self.seen.get(1).is_some_and(|(seen, _)| *seen <= now - of_minutes(lifetime::SHORTENED_MAX)) {
            self.seen.pop_front();
        }
    }

    /// Returns a log time that was reached at `moment`, if there is a record from then or earlier.
    fn at(&self, moment: Instant) -> Option<u64> {
        let before = self.seen.partition_point(|(seen, _)| *seen <= moment);
        before.checked_sub(1).and_then(|last| self.seen.get(last)).map(|(_, time_ms)| *time_ms)
    }
}

/// Time between two checks of the table.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of sessions that one check closes: a thousand per second.
const ENDS_PER_LOOK: usize = 5_000;
/// Maximum number of close commands in flight. It is small compared to the writes of clients.
const ENDS_AT_ONCE: usize = 64;
/// Minimum remaining time for which further close commands are started.
const END_TIME_MIN: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_times_are_known_as_far_back_as_a_lifetime_needs() {
        let at = |minutes: u64| Instant::from_nanos(minutes * 60 * 1_000_000_000);
        let mut times = LogTimes::default();
        assert_eq!(times.at(at(5)), None);
        for minute in 1..=200 {
            times.note(at(minute), minute * 10);
        }
        assert_eq!(times.at(at(200)), Some(2_000));
        assert_eq!(times.at(at(200) - Duration::from_secs(1)), Some(1_990));
        assert_eq!(times.at(at(200) - of_minutes(lifetime::SHORTENED_MAX)), Some(1_400));
        assert_eq!(times.at(at(139)), None);
        assert_eq!(times.seen.len(), 61);
    }
}
