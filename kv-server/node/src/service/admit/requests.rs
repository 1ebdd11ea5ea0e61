//! Counts of the requests, by method and code, with the time that they took.
//!
//! Methods and codes are words of this program, so that their number has a limit.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use kv_client_protocol::api::{
    AuthChanged, Branch, ChangeError, Changed, FollowStatus, KvError, RosterError, WriteReply,
};
use parking_lot::{Mutex, MutexGuard};
use raft_node::measure::Histogram;
use rpc_core::runtime::Instant;

use super::recent::{Ended, LastMinute, Recent};
use super::turns::AnswerSize;
use crate::measure::{Method, WRITES};
use crate::types::{Error, txn};

/// Parts of an answer for the metrics and the audit log.
pub struct Answer<'a> {
    pub(crate) code: &'static str,
    /// Revision of the changes, if the request has made any.
    pub(crate) revision: Option<u64>,
    /// Results of a transaction.
    pub(crate) branch: Option<&'a Branch>,
    /// Results of a transaction with etcd's semantics.
    pub(crate) txn_branch: Option<&'a txn::Branch>,
    /// Number of bytes that were read, for the admission of the client's next reads.
    pub(crate) size: usize,
    /// Number of bytes that follow in further pages, which are no requests of their own.
    pub(crate) rest_size: usize,
    /// A change of the members was not finished, and may have been made in part.
    pub(crate) is_unfinished: bool,
}

impl Answer<'_> {
    /// Answer that is not the outcome of a write.
    pub(crate) const OK: Self = Self {
        code: "ok",
        revision: None,
        branch: None,
        txn_branch: None,
        size: 0,
        rest_size: 0,
        is_unfinished: false,
    };
}

/// Requests since the start.
#[derive(Default)]
pub(crate) struct Requests {
    /// Each attempt of the HTTP server is a request here.
    counted: Mutex<Counted>,
    /// Writes that have failed. Each counts once, however often the HTTP server has repeated it.
    pub(crate) failed_writes: AtomicU64,
}

/// Counts under one lock, so that a request takes no second one.
#[derive(Default)]
struct Counted {
    methods: BTreeMap<&'static str, Method>,
    recent: Recent,
}

impl Requests {
    /// Counts a request that was refused before any work.
    pub(crate) fn refused(&self, method: &'static str, error: &Error, ended: &Ended<'_>) {
        let mut counted = self.lock();
        counted.recent.count(ended);
        *counted.methods.entry(method).or_default().codes.entry(error.code()).or_default() += 1;
    }

    /// Counts a request that was served.
    pub(crate) fn served(&self, method: &'static str, code: &'static str, ended: &Ended<'_>) {
        let mut counted = self.lock();
        counted.recent.count(ended);
        let method = counted.methods.entry(method).or_default();
        *method.codes.entry(code).or_default() += 1;
        method.times.record(ended.at - ended.started);
    }

    /// Returns the counts by method.
    pub(crate) fn read(&self) -> BTreeMap<&'static str, Method> {
        self.lock().methods.clone()
    }

    /// Returns the requests of the minute before `now`.
    pub(crate) fn last_minute(&self, now: Instant) -> LastMinute {
        self.lock().recent.read(now)
    }

    /// Returns the number of served reads and writes, and the distribution of their times, as counters.
    pub(crate) fn load(&self) -> Vec<(String, u64)> {
        let methods = &self.lock().methods;
        let mut times = Histogram::default();
        let mut count = |names: &[&str]| -> u64 {
            let found = names.iter().filter_map(|name| methods.get(*name));
            found
                .map(|method| {
                    times.merge(&method.times);
                    method.times.count()
                })
                .sum()
        };
        let mut counters = vec![("reads".to_owned(), count(&READS)), ("writes".to_owned(), count(&WRITES))];
        for (limit, count) in times.ranges().filter(|(_, count)| *count > 0) {
            let limit = limit.map_or_else(|| "max".to_owned(), |limit| limit.as_micros().to_string());
            counters.push((format!("latency_us_{limit}"), count));
        }
        counters
    }

    fn lock(&self) -> MutexGuard<'_, Counted> {
        self.counted.lock()
    }
}

/// Methods that read keys. Watches are not among them, because they wait.
const READS: [&str; 4] = ["get", "range", "read", "versions"];

/// Returns the summary of a read.
pub(crate) fn read<T: AnswerSize>(reply: &T) -> Answer<'_> {
    Answer { size: reply.size(), ..Answer::OK }
}

/// Returns the outcome of a write.
pub(crate) fn written(reply: &WriteReply) -> Answer<'static> {
    let (code, revision) = match reply {
        WriteReply::Committed { revision, .. } => ("committed", Some(*revision)),
        WriteReply::ConditionFailed { .. } => ("condition_failed", None),
        WriteReply::RolledBack { .. } => ("rolled_back", None),
        WriteReply::Rejected { .. } => ("rejected", None),
    };
    Answer { code, revision, ..Answer::OK }
}

/// Returns the outcome of a change of users or roles.
pub(crate) fn changed(changed: &AuthChanged) -> Answer<'static> {
    let revision = match changed {
        AuthChanged::Done { revision } => Some(*revision),
        AuthChanged::Refused(_) => None,
    };
    Answer { revision, ..Answer::OK }
}

/// Separates a refusal from the leader's reasons against a change, as the metrics do.
pub fn split_refusal<T>(result: Result<T, ChangeError>) -> Result<Result<T, ChangeError>, KvError> {
    match result {
        Err(ChangeError::Refused(error)) => Err(error),
        result => Ok(result),
    }
}

/// Returns the outcome of a change of the members.
pub fn members_changed<T>(changed: &Result<T, ChangeError>) -> Answer<'static> {
    changed.as_ref().map_or_else(change_failed, |_| Answer::OK)
}

/// Returns the outcome of a change of the roster.
pub(crate) fn roster_changed(changed: &Result<Changed, RosterError>) -> Answer<'static> {
    match changed {
        Ok(_) => Answer::OK,
        Err(RosterError::Change(error)) => change_failed(error),
        Err(_) => Answer { code: "refused", ..Answer::OK },
    }
}

fn change_failed(error: &ChangeError) -> Answer<'static> {
    Answer { code: "refused", is_unfinished: matches!(error, ChangeError::Unfinished { .. }), ..Answer::OK }
}

/// Returns the outcome of an order about following.
pub fn ordered(status: &FollowStatus) -> Answer<'static> {
    Answer { revision: Some(status.revision), ..Answer::OK }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kv_client_protocol::api::KvError;

    use super::*;
    use crate::service::admit::operation::Operation;
    use crate::service::admit::recent::Arrival;

    #[test]
    fn the_load_has_reads_and_writes_and_their_times() {
        let requests = Requests::default();
        let started = Instant::default();
        let arrival = Arrival::new(started, ([127, 0, 0, 1], 9).into(), None, &Operation::Operate);
        let after = |time: Duration| Ended {
            arrival: &arrival,
            started,
            at: started + time,
            is_refused: false,
            read_size: 0,
        };
        requests.served("get", Answer::OK.code, &after(Duration::from_micros(100)));
        requests.served("commit", "committed", &after(Duration::from_micros(3_000)));
        requests.served("write", "committed", &after(Duration::from_secs(60)));
        requests.served("changes", Answer::OK.code, &after(Duration::from_secs(2)));
        requests.refused("write", &KvError::NoQuorum.into(), &after(Duration::ZERO));
        let load = requests.load();
        let load: Vec<_> = load.iter().map(|(name, count)| (name.as_str(), *count)).collect();
        assert_eq!(
            load,
            [
                ("reads", 1),
                ("writes", 2),
                ("latency_us_128", 1),
                ("latency_us_4096", 1),
                ("latency_us_max", 1)
            ]
        );
        assert_eq!(requests.read()["write"].codes, BTreeMap::from([("committed", 1), ("no_quorum", 1)]));
    }
}
