//! Common part of `lock` and `elect`: waits for a lock, and releases it after a signal.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use kv_client::api::{Item, KEY_SIZE_MAX};
use kv_client::{
    AcquireError, HeldLock, Lock, Refusal, ReleaseError, TIMEOUT_DEFAULT, TTL_DEFAULT, WriteError, terminal,
};
use serde::Serialize;
use tokio::select;

use crate::cli::common::context::Context;
use crate::cli::io::lease_id::LeaseId;
use crate::cli::io::output::{note, print_json, print_line};
use crate::cli::io::signals::{Signals, interrupted};
use crate::cli::io::{input, reader};
use crate::cli::keys::get::PairObject;
use crate::cli::{Exit, Format, SILENCE};

/// Flag `--ttl`.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct TtlFlag {
    /// Time after which others may take over from a process that was killed or cut off [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = input::ttl)]
    ttl: Option<Duration>,
}

impl TtlFlag {
    /// Returns the lock, or the election, with this name and time to live.
    pub(crate) fn lock(self, name: &Name, context: &Context) -> Lock {
        // `--timeout` is for the whole wait. It also limits the time in which no node answers.
        let client = context.client.with_timeout(context.client.timeout().max(TIMEOUT_DEFAULT));
        let lock = Lock::new(&client, name.0.clone()).ttl(self.ttl.unwrap_or(TTL_DEFAULT));
        if context.has_timeout() { lock } else { lock.fail_fast() }
    }
}

/// Name of a lock or an election.
pub(crate) struct Name(Bytes);

impl Name {
    /// Returns a name, if the keys that begin with it can be stored.
    pub(crate) fn new(name: OsString, context: &Context) -> Result<Self, Exit> {
        let name = input::bytes(name);
        let code = match name.len() {
            0 => "empty_key",
            1..=NAME_SIZE_MAX => return Ok(Self(name)),
            _ => "too_large",
        };
        let message = format!("the name must have 1 to {NAME_SIZE_MAX} bytes, but has {}", name.len());
        Err(context.fail(Exit::Limit, code, message))
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", terminal::field(&self.0))
    }
}

/// JSON of a lock that is held.
#[derive(Debug, Serialize)]
struct HeldObject<'a> {
    held: bool,
    #[serde(flatten)]
    key: PairObject<'a>,
    token: u64,
    lease: LeaseId,
}

/// Waits until this process holds the lock. Ends after a signal, when `--timeout` is over, or when `unread`
/// completes: nothing reads stdout any more.
pub(crate) async fn acquire(
    lock: &Lock,
    name: &Name,
    signals: &mut Signals,
    unread: impl Future<Output = ()>,
    context: &Context,
) -> Result<HeldLock, Exit> {
    let mut stopped = None;
    let stop = async {
        let timeout = async {
            if !context.has_timeout() {
                std::future::pending::<()>().await;
            }
            context.runtime.sleep(context.client.timeout()).await;
        };
        select! {
            biased;
            signal = signals.next() => stopped = Some(interrupted(signal)),
            () = unread => stopped = Some(Exit::Unread),
            () = timeout => {}
        }
    };
    let acquired = select! {
        biased;
        acquired = lock.acquire_until(stop) => acquired,
        never = tell_wait(lock, name, context) => match never {},
    };
    match (acquired, stopped) {
        (Ok(Some(held)), _) => Ok(held),
        (Ok(None), Some(exit)) => Err(exit),
        (Ok(None), None) => Err(too_late(name, context).await),
        (Err(error), _) => Err(not_acquired(name, &error, context)),
    }
}

/// Acquires the lock if no other process holds it or waits for it.
pub(crate) async fn acquire_at_once(
    lock: &Lock,
    name: &Name,
    signals: &mut Signals,
    context: &Context,
) -> Result<HeldLock, Exit> {
    // The client of `lock` may wait longer than `--timeout`.
    let observer = Lock::new(&context.client, name.0.clone());
    let holder = signals.until(observer.holder()).await?;
    let holder = holder.map_err(|refusal| not_acquired(name, &AcquireError::Read(refusal), context))?;
    if let Some(record) = holder.as_ref().filter(|holder| holder.lease.is_none()) {
        return Err(not_acquired(name, &AcquireError::Blocked(record.key.clone()), context));
    }
    if holder.is_none() {
        // Not interrupted by signals, because the key could stay behind.
        let held = lock.try_acquire().await.map_err(|error| not_acquired(name, &error, context))?;
        if let Some(held) = held {
            return Ok(held);
        }
    }
    let holder = holder.map_or_else(|| "another process was faster".to_owned(), |holder| held_by(&holder));
    Err(context.fail(Exit::ConditionFailed, "held", format!("{name} is not acquired: {holder}")))
}

/// Prints which process holds the lock if the wait takes long. Never completes.
async fn tell_wait(lock: &Lock, name: &Name, context: &Context) -> Infallible {
    if !context.quiet {
        context.runtime.sleep(SILENCE).await;
        if let Ok(Some(holder)) = lock.holder().await {
            note(format_args!("waiting for {name}, {}", held_by(&holder)));
        }
    }
    std::future::pending().await
}

/// Returns the holder in words.
fn held_by(holder: &Item) -> String {
    let key = terminal::field(&holder.key);
    match holder.value.as_deref() {
        None | Some(b"") => format!("held with the key {key}"),
        Some(value) => format!("held by {} with the key {key}", terminal::field(value)),
    }
}

/// Reports that `--timeout` is over.
async fn too_late(name: &Name, context: &Context) -> Exit {
    let timeout = context.client.timeout();
    let what = format!("{name} is not acquired within {timeout:?}");
    if !context.is_answered() {
        return context.refused(what, &Refusal::Unreachable { detail: "no answer".to_owned() });
    }
    // With a timeout of its own, the read fails with a reason.
    let lock = Lock::new(&context.client.with_timeout(LAST_LOOK), name.0.clone());
    match lock.holder().await {
        Ok(holder) => {
            let holder = holder.map(|holder| format!(": {}", held_by(&holder))).unwrap_or_default();
            context.fail(Exit::ConditionFailed, "held", format!("{what}{holder}"))
        }
        Err(refusal) => context.refused(what, &refusal),
    }
}

fn not_acquired(name: &Name, error: &AcquireError, context: &Context) -> Exit {
    let (exit, code, why) = match error {
        AcquireError::Write(WriteError::NotCommitted(reason)) => {
            (Exit::of_reason(reason), reason.code(), context.explain_reason(reason))
        }
        AcquireError::Write(WriteError::Unknown(_)) => (Exit::NotApplied, "deadline", error.to_string()),
        AcquireError::Read(refusal) => (Exit::of_refusal(refusal), refusal.code(), context.explain(refusal)),
        AcquireError::Blocked(_) => (Exit::Failure, "blocked", error.to_string()),
        _ => (Exit::NotApplied, "lost", error.to_string()),
    };
    context.fail(exit, code, format!("{name} is not acquired: {why}"))
}

/// Prints that the lock is held: `verb`, its key, and the fencing token.
fn tell(held: &HeldLock, verb: &str, context: &Context) -> Result<(), Exit> {
    let (key, token) = (held.key(), held.fencing_token());
    match context.format {
        Format::Json => {
            let (key, lease) = (PairObject::new(key, None), LeaseId(held.lease().id()));
            print_json(&HeldObject { held: true, key, token, lease })
        }
        Format::Simple if context.quiet => Ok(()),
        Format::Simple => {
            print_line(&format!("{verb} with the key {}, fencing token {token}", terminal::field(key)))
        }
    }
}

/// Prints that the lock is held, as [`tell`] does. Holds it until a signal arrives, until the reader of stdout
/// ends, or until it is lost.
pub(crate) async fn hold(
    held: HeldLock,
    verb: &str,
    name: &Name,
    signals: &mut Signals,
    context: &Context,
) -> Exit {
    let exit = match tell(&held, verb, context) {
        Err(exit) => exit,
        Ok(()) => select! {
            biased;
            signal = signals.next() => interrupted(signal),
            () = reader::end() => Exit::Done,
            () = held.lease().lost() => context.fail(Exit::Lost, "lost", lost(name)),
        },
    };
    release(held, exit, name, context).await
}

/// Returns the message for a lock that is lost.
pub(crate) fn lost(name: &Name) -> String {
    format!("{name} is lost: its key was deleted, or its lease has ended or could not be renewed in time")
}

/// Releases the lock, so that the next one in the queue need not wait until the lease ends.
///
/// Returns `exit`, unless that means success and the release shows that the lock was lost unnoticed.
pub(crate) async fn release(held: HeldLock, exit: Exit, name: &Name, context: &Context) -> Exit {
    let is_lost = held.lease().is_lost();
    match context.runtime.timeout(RELEASE_PATIENCE, held.release()).await {
        Ok(Err(ReleaseError::Lost)) if exit.code() == 0 => return Exit::Lost.because(lost(name)),
        Ok(Ok(()) | Err(ReleaseError::Lost)) => {}
        _ if is_lost => {}
        _ => note(format_args!("{name} is released when its lease ends: no node answered")),
    }
    exit
}

/// Maximum size of a name in bytes. A slash and the id of a lease follow it.
const NAME_SIZE_MAX: usize = KEY_SIZE_MAX - 17;
/// Maximum time for the release of a lock.
const RELEASE_PATIENCE: Duration = Duration::from_secs(2);
/// Maximum time for the last read of the holder, after `--timeout`.
const LAST_LOOK: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holder_is_told_as_text() {
        let holder = |value: &'static [u8]| Item {
            key: b"jobs/1f\x1b".as_slice().into(),
            value: Some(value.into()),
            created: 3,
            modified: 3,
            version: 1,
            lease: Some(0x1f),
        };
        assert_eq!(held_by(&holder(b"")), r#"held with the key "jobs/1f\u001b""#);
        assert_eq!(
            held_by(&holder(b"process 7 on\na")),
            r#"held by "process 7 on\na" with the key "jobs/1f\u001b""#
        );
    }
}
