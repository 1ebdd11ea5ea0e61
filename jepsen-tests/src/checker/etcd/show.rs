//! Requests, answers and events for people.

use std::fmt::{self, Display, Formatter};

use kv_http::testing::message::compare::{CompareResult, CompareTarget};
use kv_http::testing::message::event::EventType;
use kv_http::testing::message::{Compare, Event, KeyValue, RequestOp, ResponseOp};

use super::timeline::Changes;
use super::{Call, Outcome, Request, Watched};
use crate::history::Shown as Value;

/// Message of etcd's API, on one line.
pub(super) struct Shown<'a, T>(pub &'a T);

/// Changes of one revision.
pub(super) struct Changed<'a>(pub &'a Changes);

/// Messages in brackets.
struct List<'a, T>(&'a [T]);

/// Key, and the end of its range.
struct Keys<'a>(&'a [u8], &'a [u8]);

impl Display for Call {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "node {} [{}, {}] ", self.node, self.call, self.ret)?;
        match &self.request {
            Request::Keys(op) => write!(f, "`{}`", Shown(&**op))?,
            Request::Revoke(lease) => write!(f, "`revoke {lease}`")?,
            Request::Compact(revision) => write!(f, "`compact {revision}`")?,
        }
        match &self.outcome {
            Outcome::Answered { revision, response } => {
                write!(f, " answered `{}` at revision {revision}", Shown(&**response))
            }
            Outcome::Refused(refusal) => write!(f, " refused: {refusal:?}"),
            Outcome::NotDone => f.write_str(" not done"),
            Outcome::Unknown => f.write_str(" unknown"),
            Outcome::Resolved(revision) => write!(f, " resolved as applied at revision {revision}"),
        }
    }
}

impl Display for Watched {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let keys = Keys(&self.request.key, &self.request.range_end);
        write!(f, "watch of {keys} from revision {} at node {}", self.first, self.node)
    }
}

impl Display for Shown<'_, RequestOp> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if let Some(range) = &self.0.request_range {
            write!(f, "get {}", Keys(&range.key, &range.range_end))?;
            number(f, "revision", range.revision)?;
            number(f, "limit", range.limit)?;
            flag(f, "serializable", range.serializable)?;
            flag(f, "keys_only", range.keys_only)?;
            flag(f, "count_only", range.count_only)?;
        }
        if let Some(put) = &self.0.request_put {
            write!(f, "put {} {}", put.key.escape_ascii(), Value(Some(&put.value)))?;
            number(f, "lease", put.lease)?;
            flag(f, "prev_kv", put.prev_kv)?;
            flag(f, "ignore_value", put.ignore_value)?;
            flag(f, "ignore_lease", put.ignore_lease)?;
        }
        if let Some(delete) = &self.0.request_delete_range {
            write!(f, "delete {}", Keys(&delete.key, &delete.range_end))?;
            flag(f, "prev_kv", delete.prev_kv)?;
        }
        if let Some(txn) = &self.0.request_txn {
            write!(f, "if {} then {} else {}", List(&txn.compare), List(&txn.success), List(&txn.failure))?;
        }
        Ok(())
    }
}

impl Display for Shown<'_, ResponseOp> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if let Some(range) = &self.0.response_range {
            write!(f, "{} of {}", List(&range.kvs), range.count)?;
            flag(f, "more", range.more)?;
        }
        if let Some(put) = &self.0.response_put {
            write!(f, "replaced {}", List(put.prev_kv.as_slice()))?;
        }
        if let Some(delete) = &self.0.response_delete_range {
            write!(f, "deleted {} {}", delete.deleted, List(&delete.prev_kvs))?;
        }
        if let Some(txn) = &self.0.response_txn {
            let branch = if txn.succeeded { "then" } else { "else" };
            write!(f, "{branch} {}", List(&txn.responses))?;
        }
        Ok(())
    }
}

impl Display for Shown<'_, Compare> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let compare = self.0;
        let relation = match compare.result() {
            CompareResult::Equal => "=",
            CompareResult::NotEqual => "!=",
            CompareResult::Greater => ">",
            CompareResult::Less => "<",
        };
        write!(f, "{} ", Keys(&compare.key, &compare.range_end))?;
        match compare.target() {
            CompareTarget::Version => write!(f, "version {relation} {}", compare.version),
            CompareTarget::Create => write!(f, "created {relation} {}", compare.create_revision),
            CompareTarget::Mod => write!(f, "modified {relation} {}", compare.mod_revision),
            CompareTarget::Value => write!(f, "value {relation} {}", Value(Some(&compare.value))),
            CompareTarget::Lease => write!(f, "lease {relation} {}", compare.lease),
        }
    }
}

impl Display for Shown<'_, KeyValue> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let kv = self.0;
        write!(f, "{}={}", kv.key.escape_ascii(), Value(Some(&kv.value)))?;
        number(f, "modified", kv.mod_revision)?;
        number(f, "created", kv.create_revision)?;
        number(f, "version", kv.version)?;
        number(f, "lease", kv.lease)
    }
}

impl Display for Shown<'_, Event> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let event = self.0;
        let kind = if event.r#type() == EventType::Put { "put" } else { "delete" };
        write!(f, "{kind} {} over {}", List(event.kv.as_slice()), List(event.prev_kv.as_slice()))
    }
}

impl Display for Changed<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let changes = self.0.iter().map(|(key, state)| match state {
            Some(kv) => Shown(kv).to_string(),
            None => format!("{} removed", key.escape_ascii()),
        });
        list(f, changes)
    }
}

impl<'a, T> Display for List<'a, T>
where
    Shown<'a, T>: Display,
{
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        list(f, self.0.iter().map(Shown))
    }
}

impl Display for Keys<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self(key, []) => write!(f, "{}", key.escape_ascii()),
            Self(key, end) => write!(f, "{}..{}", key.escape_ascii(), end.escape_ascii()),
        }
    }
}

fn list(f: &mut Formatter<'_>, items: impl Iterator<Item = impl Display>) -> fmt::Result {
    let items: Vec<String> = items.map(|item| item.to_string()).collect();
    write!(f, "[{}]", items.join(", "))
}

/// Writes an option if it is set.
fn flag(f: &mut Formatter<'_>, name: &str, is_set: bool) -> fmt::Result {
    if is_set { write!(f, " {name}") } else { Ok(()) }
}

/// Writes a number unless it is 0.
fn number(f: &mut Formatter<'_>, name: &str, value: i64) -> fmt::Result {
    if value == 0 { Ok(()) } else { write!(f, " {name} {value}") }
}
