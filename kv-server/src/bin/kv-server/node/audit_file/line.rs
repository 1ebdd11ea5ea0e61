//! JSON of the lines in the audit file.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kv_client::api::{AuthChange, KeyRange, MemberChange, Permission, RosterChange};
use kv_client::calendar::rfc3339;
use kv_server::audit::{AdminAction, Effect, Event, KeyChange, Record, RemovedKey};
use serde::Serialize;
use serde_json::{Value, json};

/// Line of an event.
#[derive(Serialize)]
struct Line<'a> {
    time: String,
    event: &'static str,
    /// Null if there is no user.
    by: Option<&'a str>,
    /// Null, like the request, in a line that comes from the history.
    address: Option<String>,
    request: Option<&'a str>,
    #[serde(flatten)]
    effect: Value,
    /// Number of repeated denials that the line stands for.
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
}

/// Returns the line of an event.
pub(super) fn of_event(event: &Event, count: Option<u64>) -> String {
    let (name, effect) = match &event.effect {
        Effect::Changed { revision, changes } => {
            let changes: Vec<_> = changes.iter().map(key_change).collect();
            ("change", json!({ "rev": revision, "changes": changes }))
        }
        Effect::Rights { revision, change } => {
            ("rights", json!({ "rev": revision, "change": rights(change) }))
        }
        Effect::Denied { reason } => ("denied", json!({ "reason": reason })),
    };
    let line = Line {
        time: rfc3339(event.time_ms),
        event: name,
        by: event.user.as_deref(),
        address: Some(event.address.to_string()),
        request: Some(&event.request),
        effect,
        count,
    };
    line.text()
}

/// Returns the line of a record.
pub(super) fn of_record(record: &Record) -> String {
    let plain = |time_ms: u64, event: &'static str, effect: Value| Line {
        time: rfc3339(time_ms),
        event,
        by: None,
        address: None,
        request: None,
        effect,
        count: None,
    };
    let line = match record {
        Record::Admin { time_ms, address, user, request, action, is_certain } => {
            let outcome = if *is_certain { "committed" } else { "unknown" };
            let line = match member_change(action) {
                Some(change) => plain(*time_ms, "members", json!({ "change": change, "outcome": outcome })),
                None => plain(*time_ms, "snapshot", json!({})),
            };
            Line { by: user.as_deref(), address: Some(address.to_string()), request: Some(request), ..line }
        }
        Record::Removed(removal) => {
            let event = if removal.has_expired { "expired" } else { "removed" };
            let keys: Vec<_> = removal.keys.iter().map(removed_key).collect();
            let line = plain(removal.time_ms, event, json!({ "keys": keys, "rev": removal.revision }));
            Line { by: removal.user.as_deref(), ..line }
        }
        Record::Gap { time_ms, after, until } => {
            plain(*time_ms, "gap", json!({ "from_rev": after + 1, "to_rev": until }))
        }
    };
    line.text()
}

impl Line<'_> {
    fn text(&self) -> String {
        // Plain data always has an encoding.
        serde_json::to_string(self).unwrap_or_default() + "\n"
    }
}

fn removed_key(removed: &RemovedKey) -> Value {
    let (name, key) = bytes("key", &removed.key);
    match removed.lease {
        Some(lease) => json!({ name: key, "lease": format!("{lease:x}") }),
        None => json!({ name: key }),
    }
}

/// Returns a change of the members, in the words of the command line.
fn member_change(action: &AdminAction) -> Option<Value> {
    let member = |id: &u64| format!("{id:x}");
    Some(match action {
        AdminAction::Snapshot => return None,
        AdminAction::Members(change) => match change {
            MemberChange::Add { address } => json!({ "event": "member add", "address": address }),
            MemberChange::Remove { id } => json!({ "event": "member remove", "node": id }),
            MemberChange::Replace { old, address } => {
                json!({ "event": "member replace", "node": old, "address": address })
            }
            MemberChange::Lead { id } => json!({ "event": "leader move", "node": id }),
        },
        AdminAction::Roster(change) => match change {
            RosterChange::Add { peer_urls, learner } => {
                json!({ "event": "member add", "peer_urls": peer_urls, "learner": learner })
            }
            RosterChange::Promote { id } => json!({ "event": "member promote", "member": member(id) }),
            RosterChange::Update { id, peer_urls } => {
                json!({ "event": "member update", "member": member(id), "peer_urls": peer_urls })
            }
            RosterChange::Remove { id } => json!({ "event": "member remove", "member": member(id) }),
            _ => json!({ "event": "member change" }),
        },
        AdminAction::Resize { size } => json!({ "event": "member resize", "size": size }),
        AdminAction::Join { number } => json!({ "event": "member join", "number": number }),
    })
}

fn key_change(change: &KeyChange) -> Value {
    match change {
        KeyChange::Put(key) => with("put", [bytes("key", key)]),
        KeyChange::Delete(keys) => with("delete", range(keys)),
        KeyChange::Revoke(lease) => json!({ "event": "revoke", "lease": format!("{lease:x}") }),
    }
}

/// Returns a change of rights, in the words of the command line.
fn rights(change: &AuthChange) -> Value {
    match change {
        AuthChange::Enable => json!({ "event": "auth enable" }),
        AuthChange::Disable => json!({ "event": "auth disable" }),
        AuthChange::AddUser { name, .. } => json!({ "event": "user add", "user": name }),
        AuthChange::DeleteUser(name) => json!({ "event": "user delete", "user": name }),
        AuthChange::ChangePassword { name, .. } => json!({ "event": "user passwd", "user": name }),
        AuthChange::SetKey { name, .. } => json!({ "event": "user new-key", "user": name }),
        AuthChange::GrantRole { user, role } => {
            json!({ "event": "user grant-role", "user": user, "role": role })
        }
        AuthChange::RevokeRole { user, role } => {
            json!({ "event": "user revoke-role", "user": user, "role": role })
        }
        AuthChange::AddRole(role) => json!({ "event": "role add", "role": role }),
        AuthChange::DeleteRole(role) => json!({ "event": "role delete", "role": role }),
        AuthChange::GrantPermission { role, permission: Permission { keys, access } } => {
            let named = [("role", json!(role)), ("access", json!(access.word()))];
            with("role grant-permission", named.into_iter().chain(range(keys)))
        }
        AuthChange::RevokePermission { role, keys } => {
            with("role revoke-permission", [("role", json!(role))].into_iter().chain(range(keys)))
        }
    }
}

/// Returns a range of keys: `key` for one, else `from` and, unless the range has no end, `to`.
fn range(KeyRange { from, to }: &KeyRange) -> Vec<(&'static str, Value)> {
    match to {
        Some(to) if to.strip_suffix(&[0]) == Some(from) => vec![bytes("key", from)],
        Some(to) => vec![bytes("from", from), bytes("to", to)],
        None => vec![bytes("from", from)],
    }
}

/// Returns a field with a key. If the key is not UTF-8, it is in base 64, and the name ends with `_b64`.
fn bytes(name: &'static str, key: &[u8]) -> (&'static str, Value) {
    match (std::str::from_utf8(key), name) {
        (Ok(text), _) => (name, json!(text)),
        (Err(_), "key") => ("key_b64", json!(STANDARD.encode(key))),
        (Err(_), "from") => ("from_b64", json!(STANDARD.encode(key))),
        (Err(_), _) => ("to_b64", json!(STANDARD.encode(key))),
    }
}

fn with(event: &'static str, fields: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    let fields = [("event", json!(event))].into_iter().chain(fields);
    fields.map(|(name, value)| (name.to_owned(), value)).collect::<serde_json::Map<_, _>>().into()
}

#[cfg(test)]
mod tests {
    use kv_client::api::Access;

    use super::*;

    fn written(effect: &Value) -> String {
        effect.to_string()
    }

    #[test]
    fn the_fields_of_a_change_are_fixed() {
        let name = |name: &str| name.to_owned();
        let permission = Permission { keys: KeyRange::of_prefix("a/"), access: Access::Read };
        for (change, expected) in [
            (AuthChange::Enable, r#"{"event":"auth enable"}"#),
            (
                AuthChange::AddUser { name: name("a\n"), password: Some(name("secret")) },
                r#"{"event":"user add","user":"a\n"}"#,
            ),
            (
                AuthChange::GrantRole { user: name("a"), role: name("r") },
                r#"{"event":"user grant-role","role":"r","user":"a"}"#,
            ),
            (
                AuthChange::GrantPermission { role: name("r"), permission },
                r#"{"access":"read","event":"role grant-permission","from":"a/","role":"r","to":"a0"}"#,
            ),
        ] {
            assert_eq!(written(&rights(&change)), expected);
        }
        for (change, expected) in [
            (KeyChange::Put("k".into()), r#"{"event":"put","key":"k"}"#),
            (KeyChange::Delete(KeyRange::of_key(vec![0xff])), r#"{"event":"delete","key_b64":"/w=="}"#),
            (KeyChange::Delete(KeyRange::default()), r#"{"event":"delete","from":""}"#),
            (KeyChange::Revoke(31), r#"{"event":"revoke","lease":"1f"}"#),
        ] {
            assert_eq!(written(&key_change(&change)), expected);
        }
    }
}
