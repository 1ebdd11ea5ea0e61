//! JSON of the lines in the audit file.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kv_client::api::{AuthChange, KeyRange, Permission};
use kv_client::calendar::rfc3339;
use kv_server::audit::{Effect, Event, KeyChange};
use serde::Serialize;
use serde_json::{Value, json};

/// Line of an event.
#[derive(Serialize)]
struct Line<'a> {
    time: String,
    event: &'static str,
    /// Null if there is no user.
    by: Option<&'a str>,
    address: String,
    request: &'a str,
    #[serde(flatten)]
    effect: Value,
    /// Number of repeated denials that the line stands for.
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
}

/// Returns an event as JSON.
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
        address: event.address.to_string(),
        request: &event.request,
        effect,
        count,
    };
    // Plain data always has an encoding.
    serde_json::to_string(&line).unwrap_or_default()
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
