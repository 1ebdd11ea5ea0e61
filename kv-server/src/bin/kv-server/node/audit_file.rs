//! File for `--audit-file`: one JSON object in a line for each event of the node's audit log (docs/guides/users.md).
//!
//! A thread of its own writes the lines. If it cannot keep up, requests wait for it. Lines that the disk refuses are
//! lost, which the next line tells. The file may be renamed at any time: the thread then creates a new one.

mod repeats;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kv_client::api::{AuthChange, KeyRange, Permission};
use kv_client::calendar::rfc3339;
use kv_server::audit::{AuditLog, Effect, Event, KeyChange};
use rpc_core::runtime::{BoxFuture, Runtime};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use self::repeats::{Folded, Repeats};
use crate::process::exit::Exit;

/// Open file.
pub(crate) struct AuditFile {
    sender: mpsc::Sender<Message>,
    repeats: Mutex<Repeats>,
}

enum Message {
    Line(String),
    /// Answered when all earlier lines are written.
    Flush(oneshot::Sender<()>),
}

/// Maximum number of lines that wait to be written. Further requests wait for them.
const WAITING_MAX: usize = 256;
/// Size in bytes at which lines are written without waiting for more.
const WRITE_SIZE_FULL: usize = 1 << 20;
/// Time for which repeated denials share a line.
const FOLD_PERIOD: Duration = Duration::from_secs(10);
/// Time limit for the last lines at the end of the process.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);

impl AuditFile {
    /// Opens the file, which is created if it is missing, and starts to write to it.
    pub(crate) fn open(path: PathBuf) -> Result<Arc<Self>, Exit> {
        let failed = |error| Exit::File { file: path.clone(), error };
        let mut output =
            Output { file: append(&path).map_err(failed)?, lost: 0, is_torn: false, path: path.clone() };
        let (sender, mut messages) = mpsc::channel(WAITING_MAX);
        let writing = move || {
            while let Some(message) = messages.blocking_recv() {
                match message {
                    Message::Line(mut lines) => {
                        // Whatever else waits goes with the same write.
                        let mut flush = None;
                        while flush.is_none()
                            && lines.len() < WRITE_SIZE_FULL
                            && let Ok(next) = messages.try_recv()
                        {
                            match next {
                                Message::Line(line) => lines += &line,
                                Message::Flush(done) => flush = Some(done),
                            }
                        }
                        output.write(&lines);
                        drop(flush);
                    }
                    Message::Flush(done) => drop(done),
                }
            }
        };
        thread::Builder::new().name("audit".to_owned()).spawn(writing).map_err(failed)?;
        Ok(Arc::new(Self { sender, repeats: Mutex::default() }))
    }

    /// Writes the lines of repeated denials after each period, as long as the runtime lives.
    pub(crate) fn fold_denials(self: &Arc<Self>, runtime: &Runtime) {
        let file = Arc::clone(self);
        let clock = runtime.clone();
        runtime.spawn("repeated denials", async move {
            loop {
                clock.sleep(FOLD_PERIOD).await;
                file.end_period().await;
            }
        });
    }

    async fn end_period(&self) {
        let folded = self.repeats().end_period();
        for Folded { last, count } in folded {
            // The thread only ends with the process.
            let _ = self.sender.send(Message::Line(format!("{}\n", json(&last, Some(count))))).await;
        }
    }

    fn repeats(&self) -> MutexGuard<'_, Repeats> {
        self.repeats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until all events are in the file.
    pub(crate) async fn flush(&self, runtime: &Runtime) {
        let (done, flushed) = oneshot::channel();
        let flush = async {
            self.end_period().await;
            if self.sender.send(Message::Flush(done)).await.is_ok() {
                let _ = flushed.await;
            }
        };
        if runtime.timeout(FLUSH_TIME_MAX, flush).await.is_err() {
            tracing::error!("the last events were not written to the audit file in time");
        }
    }
}

impl AuditLog for AuditFile {
    fn write(&self, event: Event) -> BoxFuture<()> {
        if self.repeats().fold(&event) {
            return Box::pin(async {});
        }
        let sender = self.sender.clone();
        let line = format!("{}\n", json(&event, None));
        // The thread only ends with the process.
        Box::pin(async move { drop(sender.send(Message::Line(line)).await) })
    }
}

/// File as the thread sees it.
struct Output {
    path: PathBuf,
    file: File,
    /// Number of lines that were not written since the last one that was.
    lost: usize,
    /// The file may end within a line.
    is_torn: bool,
}

impl Output {
    fn write(&mut self, lines: &str) {
        let text = match self.lost {
            0 => lines.to_owned(),
            lost => format!("{}\n{lines}", json!({ "event": "lost", "count": lost })),
        };
        let written = self.follow().and_then(|()| {
            let begin = if self.is_torn { "\n" } else { "" };
            self.is_torn = true;
            self.file.write_all(format!("{begin}{text}").as_bytes())
        });
        match written {
            Ok(()) => (self.lost, self.is_torn) = (0, false),
            Err(error) => {
                if self.lost == 0 {
                    tracing::error!(file = %self.path.display(), %error, "events of the audit log are lost");
                }
                self.lost += lines.lines().count();
            }
        }
    }

    /// Opens the file anew if it was renamed or removed.
    fn follow(&mut self) -> io::Result<()> {
        let open = self.file.metadata()?;
        let is_same =
            fs::metadata(&self.path).is_ok_and(|it| (it.dev(), it.ino()) == (open.dev(), open.ino()));
        if !is_same {
            self.file = append(&self.path)?;
            self.is_torn = false;
        }
        Ok(())
    }
}

/// Opens a file to append to it. Others may not read a new one, because it has names and keys.
fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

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
fn json(event: &Event, count: Option<u64>) -> String {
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
    use std::os::unix::fs::PermissionsExt;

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

    #[test]
    fn a_renamed_file_is_replaced_and_lost_lines_are_counted() {
        let folder = tempfile::tempdir().unwrap();
        let (path, old) = (folder.path().join("log/audit"), folder.path().join("log/old"));
        fs::create_dir(folder.path().join("log")).unwrap();
        let mut output = Output { file: append(&path).unwrap(), lost: 0, is_torn: false, path: path.clone() };
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        output.write("1\n");
        fs::rename(&path, &old).unwrap();
        output.write("2\n");
        let text = |path: &Path| fs::read_to_string(path).unwrap();
        assert_eq!((text(&old), text(&path)), ("1\n".to_owned(), "2\n".to_owned()));
        // Without its folder, the file cannot be created again.
        fs::rename(folder.path().join("log"), folder.path().join("away")).unwrap();
        output.write("3\n4\n");
        output.write("5\n");
        fs::rename(folder.path().join("away"), folder.path().join("log")).unwrap();
        output.write("6\n");
        assert_eq!(text(&path), "2\n{\"count\":3,\"event\":\"lost\"}\n6\n");
    }
}
