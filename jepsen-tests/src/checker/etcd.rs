//! Checks the answers of the gRPC port against a model of etcd.
//!
//! A client that does not use the port records the changes of every revision ([`Timeline`]). That gives the order,
//! but is not trusted: the `model` must compute each change from a request. `calls` checks the requests and their
//! answers, and `watches` what watchers received.

mod calls;
mod model;
mod show;
#[cfg(test)]
mod tests;
mod timeline;
mod watches;

use kv_http::testing::message::{Event, RequestOp, ResponseOp, WatchCreateRequest};

pub use self::timeline::{Changes, Timeline, is_in_range};

/// Everything that the clients of the port did and saw.
#[derive(Debug, Default)]
pub struct Observations {
    /// Changes of the keys, ascending. There are several if revisions left the history before they were recorded.
    /// Requests at those revisions are not compared with the model.
    pub timelines: Vec<Timeline>,
    /// Requests with one answer.
    pub calls: Vec<Call>,
    /// Watches, each for the time that it spent in one stream.
    pub watches: Vec<Watched>,
}

/// Request with its outcome. Times are those of the history.
#[derive(Clone, Debug)]
pub struct Call {
    /// Node that was asked.
    pub node: u64,
    /// Request.
    pub request: Request,
    /// Outcome.
    pub outcome: Outcome,
    /// Time of the call.
    pub call: u64,
    /// Time at which the call ended.
    pub ret: u64,
}

/// Request to the port.
#[derive(Clone, Debug)]
pub enum Request {
    /// Range, put, delete or transaction.
    Keys(Box<RequestOp>),
    /// End of the lease with this id.
    Revoke(i64),
    /// Compaction of the revisions before this one.
    Compact(i64),
}

/// Outcome of a request.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// The port answered.
    Answered {
        /// Revision in the header.
        revision: i64,
        /// Answer; empty unless the request is about keys.
        response: Box<ResponseOp>,
    },
    /// The port refused the request for its contents.
    Refused(Refusal),
    /// The request has no effect, and may be repeated: the port or its token said so, or it was never sent.
    NotDone,
    /// The request may take effect at any time, or never.
    Unknown,
    /// The outcome was unknown, and its token has shown that the request was applied at this revision.
    Resolved(i64),
}

/// Reason why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// A put keeps the value or the lease of a key that does not exist.
    KeyNotFound,
    /// The lease does not exist.
    LeaseNotFound,
    /// The revision is compacted.
    Compacted,
    /// Status that none of the requests deserves.
    Other(String),
}

/// Watch in one stream, from the answer that it is created.
#[derive(Clone, Debug)]
pub struct Watched {
    /// Node that served the stream.
    pub node: u64,
    /// Request that created the watch.
    pub request: WatchCreateRequest,
    /// First revision to be reported.
    pub first: i64,
    /// Answers in the order of their arrival.
    pub notices: Vec<Notice>,
}

/// Answer to a watch.
#[derive(Clone, Debug)]
pub enum Notice {
    /// Events of one answer, or of all fragments of one.
    Events(Vec<Event>),
    /// All events up to this revision were sent.
    Progress(i64),
    /// The port ended the watch at this time, because its next revision is compacted.
    Compacted(u64),
    /// The port ended the watch for another reason.
    Canceled(String),
}

/// Returns the violations in `seen`. `forgets` is true if the nodes had a reason of their own to remove revisions.
pub fn check(seen: &Observations, forgets: bool) -> Vec<String> {
    let evidence = Evidence { seen, forgets };
    let mut found = calls::check(evidence);
    found.extend(seen.watches.iter().filter_map(|watched| watches::check(evidence, watched).err()));
    found
}

/// Observations, with the questions that both checks have.
#[derive(Clone, Copy)]
struct Evidence<'a> {
    seen: &'a Observations,
    forgets: bool,
}

impl<'a> Evidence<'a> {
    /// Returns the timeline that has the state at `revision`.
    fn with_state(self, revision: i64) -> Option<&'a Timeline> {
        self.seen.timelines.iter().find(|timeline| (timeline.first()..=timeline.last()).contains(&revision))
    }

    /// Returns the timeline that has the changes of `revision`, and the state before them.
    fn with_changes(self, revision: i64) -> Option<&'a Timeline> {
        self.seen.timelines.iter().find(|timeline| timeline.first() < revision && revision <= timeline.last())
    }

    /// Returns the revision of the store after all clients had ended.
    fn last_revision(self) -> i64 {
        self.seen.timelines.last().map_or(0, Timeline::last)
    }

    /// Returns whether there was a reason at `time` to call `revision` compacted.
    fn may_be_compacted(self, revision: i64, time: u64) -> bool {
        let compacts = |call: &Call| {
            let may_be_done = !matches!(call.outcome, Outcome::NotDone | Outcome::Refused(_));
            matches!(call.request, Request::Compact(first) if revision < first)
                && may_be_done
                && call.call <= time
        };
        self.forgets || self.seen.calls.iter().any(compacts)
    }
}
