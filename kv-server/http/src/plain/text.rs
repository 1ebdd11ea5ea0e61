//! Keys and changes as JSON for people, with the field names of `kv-client` (docs/reference/json.md). This module has no
//! I/O.

use kv_client::api::{Change, Item};
use kv_client::json::{ErrorObject, KeyObject};
use serde::Serialize;

use super::event_id;
use super::outcome::lease_id;

/// Line of a list.
#[derive(Serialize)]
struct Listed<'a> {
    #[serde(flatten)]
    entry: KeyObject<'a>,
    rev: u64,
    mod_rev: u64,
    create_rev: u64,
    version: u64,
    lease: Option<String>,
}

/// Change of a key.
#[derive(Serialize)]
struct Event<'a> {
    event: &'static str,
    #[serde(flatten)]
    entry: KeyObject<'a>,
    rev: u64,
}

/// Returns a key with its metadata, as read at a revision, as a line of JSON.
pub(super) fn item(item: &Item, revision: u64) -> String {
    let entry = KeyObject::new(&item.key, item.value.as_deref());
    let Item { modified, created, version, lease, .. } = *item;
    let lease = lease.map(lease_id);
    json(&Listed { entry, rev: revision, mod_rev: modified, create_rev: created, version, lease }) + "\n"
}

/// Returns changes as server-sent events, whose ids name the cluster. The id stands at the
/// last event of each revision, so that a client that continues after an id misses no other key of the same
/// transaction. If the last revision `is_continued` by further changes, it gets no id yet.
pub(super) fn events(changes: &[Change], cluster: u128, is_continued: bool) -> String {
    let mut text = String::new();
    for (index, change) in changes.iter().enumerate() {
        let is_last = changes.get(index + 1).map_or(!is_continued, |next| next.revision != change.revision);
        if is_last {
            text.push_str(&format!("id: {}\n", event_id::text(change.revision, cluster)));
        }
        let value = change.item.as_ref().map(|item| item.value.as_deref().unwrap_or_default());
        let event = if change.item.is_some() { "put" } else { "delete" };
        let event = Event { event, entry: KeyObject::new(&change.key, value), rev: change.revision };
        text.push_str(&format!("data: {}\n\n", json(&event)));
    }
    text
}

/// Returns the event after which a stream ends.
pub(super) fn last_event(reason: &'static str, message: &str) -> String {
    format!("event: error\ndata: {}\n\n", json(&ErrorObject::new(reason, message.to_owned())))
}

fn json(value: &impl Serialize) -> String {
    // The fields of these types are text and numbers.
    serde_json::to_string(value).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_event_of_a_revision_has_an_id() {
        let value = Some("1\n2".into());
        let item = Item { key: "a".into(), value, created: 5, modified: 5, version: 1, lease: None };
        let change = |key: &'static [u8], item: Option<&Item>, revision| Change {
            key: key.into(),
            item: item.cloned(),
            revision,
            previous: None,
        };
        let changes = [change(b"a", Some(&item), 5), change(b"\xff", None, 5), change(b"b", None, 6)];
        let (five, six) = (event_id::text(5, 1), event_id::text(6, 1));
        assert_eq!(
            events(&changes, 1, false),
            format!(
                "data: {{\"event\":\"put\",\"key\":\"a\",\"value\":\"1\\n2\",\"rev\":5}}\n\n\
                 id: {five}\ndata: {{\"event\":\"delete\",\"key_b64\":\"/w==\",\"rev\":5}}\n\n\
                 id: {six}\ndata: {{\"event\":\"delete\",\"key\":\"b\",\"rev\":6}}\n\n"
            )
        );
        assert!(
            !events(&changes[..2], 1, true).contains("id:"),
            "a client would continue after the revision"
        );
    }
}
