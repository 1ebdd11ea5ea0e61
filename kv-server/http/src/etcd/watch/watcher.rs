//! One watch: what its request means, and how etcd encodes its changes. This module has no I/O.

use kv_client::api::Change;
use kv_server_node::types::watch::{Selection, Watch};

use crate::etcd::message::event::EventType;
use crate::etcd::message::watch_create_request::FilterType;
use crate::etcd::message::{Event, KeyValue, WatchCreateRequest, WatchResponse};
use crate::etcd::wire::convert::{key_range, or_zero};
use crate::etcd::wire::fault::Fault;
use crate::request::events::Format;

/// Parsed request for a watch.
#[derive(Clone, Debug)]
pub(crate) struct Watcher {
    /// Id that the client has chosen.
    pub(crate) id: Option<i64>,
    pub(crate) watch: Watch,
    /// Revisions without changes are reported as well, from time to time.
    pub(crate) notify: bool,
    /// A large revision is sent in several messages.
    pub(crate) fragment: bool,
}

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
        let selection = Selection {
            no_puts: has_filter(FilterType::Noput),
            no_deletes: has_filter(FilterType::Nodelete),
            previous: request.prev_kv,
        };
        let keys = key_range(request.key, request.range_end)?;
        if keys.to.as_ref() == Some(&keys.from) {
            return Err(Fault::invalid("mvcc: watcher range is empty"));
        }
        let start = Some(or_zero(request.start_revision)).filter(|start| *start > 0);
        Ok(Self {
            id: Some(request.watch_id).filter(|id| *id != 0),
            watch: Watch { keys, start, selection },
            notify: request.progress_notify,
            fragment: request.fragment,
        })
    }
}

const FIRST_KEY: &[u8] = &[0];

/// Encodes changes as a part of the `events` of an answer. Parts in JSON need a comma between them.
pub(crate) fn encode(format: Format, changes: Vec<Change>) -> Vec<u8> {
    let events: Vec<Event> = changes.into_iter().map(event).collect();
    if format == Format::Protobuf {
        // Messages that follow each other are read as one, with the repeated fields of all.
        return prost::Message::encode_to_vec(&WatchResponse { events, ..WatchResponse::default() });
    }
    let mut json = Vec::new();
    for event in &events {
        if !json.is_empty() {
            json.push(b',');
        }
        // The fields of an event are text and numbers.
        let _ = serde_json::to_writer(&mut json, event);
    }
    json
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
    use kv_client::api::{Item, KeyRange};
    use serde_json::{Value, json};

    use super::*;

    fn watch(json: &str) -> Watch {
        Watcher::try_from(serde_json::from_str::<WatchCreateRequest>(json).unwrap()).unwrap().watch
    }

    #[test]
    fn changes_are_encoded_as_etcd_does() {
        let value = Some("1".into());
        let item = Item { key: "a".into(), value, created: 5, modified: 5, version: 1, lease: Some(3) };
        let changes = vec![
            Change { key: "a".into(), item: Some(item.clone()), revision: 5, previous: None },
            Change { key: "a".into(), item: None, revision: 6, previous: Some(item) },
        ];
        let kv = json!({
            "key": "YQ==", "value": "MQ==", "lease": "3",
            "create_revision": "5", "mod_revision": "5", "version": "1",
        });
        let delete = json!({"type": "DELETE", "kv": {"key": "YQ==", "mod_revision": "6"}, "prev_kv": kv});
        let array = [b"[", &encode(Format::Json, changes)[..], b"]"].concat();
        assert_eq!(serde_json::from_slice::<Value>(&array).unwrap(), json!([{"kv": kv}, delete]));
    }

    #[test]
    fn filters_have_names_and_numbers() {
        let all = Selection::default();
        assert_eq!(watch(r#"{"filters":["NOPUT"]}"#).selection, Selection { no_puts: true, ..all });
        assert_eq!(watch(r#"{"filters":[1]}"#).selection, Selection { no_deletes: true, ..all });
    }

    #[test]
    fn without_a_key_the_smallest_one_is_watched() {
        assert_eq!(watch("{}").keys, KeyRange::of_key(FIRST_KEY));
        assert_eq!(watch(r#"{"range_end":"AA=="}"#).keys, KeyRange { from: FIRST_KEY.into(), to: None });
    }
}
