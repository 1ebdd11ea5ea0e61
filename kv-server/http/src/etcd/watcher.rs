//! One watch: which changes to request, and how etcd tells them. This module has no I/O.

use kv_client::api::{Change, KeyRange};
use prost::Message;

use super::convert::{key_range, or_zero};
use super::fault::Fault;
use super::message::event::EventType;
use super::message::watch_create_request::FilterType;
use super::message::{Event, KeyValue, WatchCreateRequest};

/// Parsed request for a watch.
#[derive(Clone, Debug)]
pub(crate) struct Watcher {
    pub(crate) keys: KeyRange,
    /// First revision to tell; 0 for the next one.
    start: u64,
    pub(crate) previous: bool,
    /// Revisions without changes are told as well, from time to time.
    pub(crate) notify: bool,
    puts: bool,
    deletes: bool,
    /// Large answers are sent in parts.
    fragment: bool,
}

/// Size in bytes from which an answer is sent in parts, as in etcd.
const PART_SIZE_MAX: usize = 2 * 1024 * 1024;

impl TryFrom<WatchCreateRequest> for Watcher {
    type Error = Fault;

    fn try_from(mut request: WatchCreateRequest) -> Result<Self, Fault> {
        if request.key.is_empty() {
            // etcd takes the smallest key instead.
            request.key = FIRST_KEY.into();
        }
        if request.start_revision < 0 {
            return Err(Fault::compacted());
        }
        let has_filter = |filter| request.filters.contains(&i32::from(filter));
        let (puts, deletes) = (!has_filter(FilterType::Noput), !has_filter(FilterType::Nodelete));
        let keys = key_range(request.key, request.range_end)?;
        if keys.to.as_ref() == Some(&keys.from) {
            return Err(Fault::invalid("mvcc: watcher range is empty"));
        }
        Ok(Self {
            keys,
            start: or_zero(request.start_revision),
            previous: request.prev_kv,
            notify: request.progress_notify,
            puts,
            deletes,
            fragment: request.fragment,
        })
    }
}

const FIRST_KEY: &[u8] = &[0];

impl Watcher {
    /// Returns whether the watch begins at a given revision before `compacted`.
    pub(crate) fn begins_before(&self, compacted: u64) -> bool {
        (1..compacted).contains(&self.start)
    }

    /// Returns whether the watch begins at a given revision, up to the one after `known`. The present
    /// revision need not be asked for then.
    pub(crate) fn begins_by(&self, known: u64) -> bool {
        (1..=known.saturating_add(1)).contains(&self.start)
    }

    /// Returns the revision after which changes are requested, if `present` is the present one.
    pub(crate) fn after(&self, present: u64) -> u64 {
        self.start.checked_sub(1).unwrap_or(present)
    }

    pub(crate) fn events(&self, changes: Vec<Change>) -> Vec<Event> {
        let is_wanted = |change: &Change| {
            change.revision >= self.start && if change.item.is_some() { self.puts } else { self.deletes }
        };
        changes.into_iter().filter(is_wanted).map(event).collect()
    }

    /// Divides events into the answers that have them. All but the last one are fragments.
    pub(crate) fn parts(&self, events: Vec<Event>) -> Vec<Vec<Event>> {
        let (mut parts, mut size) = (vec![Vec::new()], 0);
        for event in events {
            let added = event.encoded_len();
            if self.fragment && size > 0 && size + added > PART_SIZE_MAX {
                parts.push(Vec::new());
                size = 0;
            }
            size += added;
            if let Some(part) = parts.last_mut() {
                part.push(event);
            }
        }
        parts
    }
}

fn event(change: Change) -> Event {
    let Change { key, item, revision, previous } = change;
    let (kind, kv) = match item {
        Some(item) => (EventType::Put, item.into()),
        None => (EventType::Delete, KeyValue::removed(key, revision)),
    };
    Event { r#type: kind.into(), kv: Some(kv), prev_kv: previous.map(Into::into) }
}

#[cfg(test)]
mod tests {
    use kv_client::api::Item;
    use serde_json::json;

    use super::*;

    fn watcher(json: &str) -> Watcher {
        serde_json::from_str::<WatchCreateRequest>(json).unwrap().try_into().unwrap()
    }

    fn changes() -> Vec<Change> {
        let item = Item {
            key: "a".into(),
            value: Some("1".into()),
            created: 5,
            modified: 5,
            version: 1,
            lease: Some(3),
        };
        let previous = Some(item.clone());
        vec![
            Change { key: "a".into(), item: Some(item), revision: 5, previous: None },
            Change { key: "a".into(), item: None, revision: 6, previous },
        ]
    }

    #[test]
    fn a_watch_begins_at_the_requested_revision() {
        for (start, after) in [("0", 9), ("1", 0), ("7", 6), ("10", 9)] {
            let watcher = watcher(&format!(r#"{{"key":"YQ==","start_revision":"{start}"}}"#));
            assert_eq!(watcher.after(9), after, "{start}");
        }
    }

    #[test]
    fn changes_are_told_as_etcd_does() {
        let events_of = |options: &str| {
            serde_json::to_value(watcher(&format!("{{{options}}}")).events(changes())).unwrap()
        };
        let kv = json!({
            "key": "YQ==", "value": "MQ==", "lease": "3",
            "create_revision": "5", "mod_revision": "5", "version": "1",
        });
        let put = json!({"kv": kv});
        let delete = json!({"type": "DELETE", "kv": {"key": "YQ==", "mod_revision": "6"}, "prev_kv": kv});
        assert_eq!(events_of(""), json!([put, delete]));
        assert_eq!(events_of(r#""filters":["NOPUT"]"#), json!([delete]));
        assert_eq!(events_of(r#""filters":[1]"#), json!([put]));
        assert_eq!(events_of(r#""start_revision":6"#), json!([delete]));
    }

    #[test]
    fn without_a_key_the_smallest_one_is_watched() {
        assert_eq!(watcher("{}").keys, KeyRange::of_key(FIRST_KEY));
        assert_eq!(watcher(r#"{"range_end":"AA=="}"#).keys, KeyRange { from: FIRST_KEY.into(), to: None });
    }
}
