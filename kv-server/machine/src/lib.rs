//! Internal to kv-server: the replicated state machine of keys, transactions, leases and users.
//!
//! The result of a command depends only on the rows, the command, its revision and the cluster clock. The
//! machine does not know sessions: `raft-node` decides which write is applied, and applies it once. The types
//! here are durable formats, in the log and in the rows. Any change to them needs a new format number.
//!
//! This file checks a command, and passes it to its module. `levels` says from which format level each one applies:
//! - rows: `keys` with their versions, `lease`, `auth` with `token_ends`, `alarms`, and the state of a `standby`
//! - commands: `put_delete_cas`, `native_txn`, `etcd_txn` (whose type is in `txn`) and `compaction`
//! - around a command: its `sender`, whose `rights` are checked again when it is applied, and the `digest` of its request
//! - `stored` has the log's formats for types of the client protocol
//! - whole states as `record`s: `export`, `import`, `replay`, and the digest of their `unversioned` rows
//!
//! This crate knows neither requests, HTTP nor backups.

use std::io;

use bytes::Bytes;
use kv_client_protocol::api::{Caller, Login};
use raft_node::machine::{ApplyContext, Moment, Rows, StateMachine, VersionedRows, VersionsRead};
use rpc_core::rpc::codec::{self, CodecError};
use serde::{Deserialize, Serialize};

use self::command::Decoded;
pub use self::command::key_command::{CommandAnswer, Expect, KeyCommand};
use self::digest::Digest;
pub use self::keys::plain_row::{Row, row, rows_of};
use self::levels::{LEVEL_ALARMS, LEVEL_DIGESTS, LEVEL_FOLLOW, LEVEL_LARGE, LEVEL_TXN};
use self::native_txn::{Rejection, TransactionAnswer, TransactionCommand};
use self::put_delete_cas::VersionedKeys;
use self::put_delete_cas::level0::PlainKeys;
use self::record::{Record, unversioned};

pub mod alarms;
pub mod auth;
mod command;
pub mod compaction;
pub mod digest;
pub mod etcd_txn;
pub mod keys;
pub mod lease;
pub(crate) mod levels;
pub mod native_txn;
pub mod plant;
mod put_delete_cas;
pub mod record;
pub mod rights;
pub mod sender;
pub mod standby;
mod stored;
pub mod token_ends;
pub mod txn;
pub mod walk;

/// Maximum size of a key in bytes; the minimum is one byte. Part of the log format: a command beyond it is
/// refused.
pub const KEY_SIZE_MAX: usize = 4 * 1024;
/// Maximum size of a value in bytes. Part of the log format: a command beyond it is refused.
pub const VALUE_SIZE_MAX: usize = 2 * 1024 * 1024;
/// Maximum size in bytes of a value that comes through etcd's API or from its files, since format level 8.
pub const HUGE_VALUE_SIZE_MAX: usize = 10 * 1024 * 1024;
/// Maximum size of a value in bytes before format level 4.
const SMALL_VALUE_SIZE_MAX: usize = 1024 * 1024;
/// Maximum number of keys that a transaction changes, and that a lease has, before `LEVEL_BULK`. Part of the log
/// format.
pub const CHANGED_KEYS_MAX: usize = 4_096;

/// Key-value state machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct KvMachine;

/// Format number, the first byte of every command, answer and row.
pub const FORMAT: u8 = 1;

/// First byte of the rows of keys. The first byte of each row key gives the kind of the row.
const CLASS_KEY: u8 = 1;
/// First byte of the rows of leases.
const CLASS_LEASE: u8 = 2;
/// First byte of the rows for the ends of leases.
const CLASS_END: u8 = 3;
/// First byte of the rows for the keys of leases.
const CLASS_ATTACHED: u8 = 4;
/// Key of the row with the first key that may still be in a plain row.
const CLASS_FIRST_PLAIN: u8 = 5;
/// Key of the row about all leases.
const CLASS_LEASES: u8 = 6;
/// Key of the row with the last revision that is compacted for clients of etcd's API.
const CLASS_COMPACTED: u8 = 7;
/// Key of the row about all users.
const CLASS_AUTH: u8 = 8;
/// First byte of the rows of users.
const CLASS_USER: u8 = 9;
/// First byte of the rows of roles.
const CLASS_ROLE: u8 = 10;
/// First byte of the rows for the public keys of users.
const CLASS_USER_KEY: u8 = 11;
/// First byte of the rows of extended tokens.
const CLASS_TOKEN: u8 = 12;
/// First byte of the rows for the ends of extended tokens.
const CLASS_TOKEN_END: u8 = 13;
/// First byte of the rows about following another cluster.
const CLASS_FOLLOW: u8 = 14;
/// Key of the row with the alarms.
const CLASS_ALARMS: u8 = 15;
/// Format number of commands and answers since format level 1.
const FORMAT_TRANSACTION: u8 = 2;

impl TransactionCommand {
    /// Encodes the command for the log.
    ///
    /// # Errors
    /// Never fails in practice: plain data always has an encoding.
    pub fn encode(&self) -> Result<Bytes, CodecError> {
        self.encode_for(&Caller::Root.into())
    }

    /// As [`Self::encode`], for a command of this client.
    pub fn encode_for(&self, sender: &Login) -> Result<Bytes, CodecError> {
        self.encode_after(&sender::head(sender))
    }

    /// As [`KeyCommand::encode_after`].
    pub fn encode_after(&self, head: &[u8]) -> Result<Bytes, CodecError> {
        encode_after(head, FORMAT_TRANSACTION, self, 0)
    }
}

impl TransactionAnswer {
    /// Returns whether `detail` is a [`TransactionAnswer::Performed`], without decoding its fields.
    pub fn is_performed(detail: &[u8]) -> bool {
        // A map with the one key `t`.
        detail.starts_with(&[FORMAT_TRANSACTION, 0xa1, 0x61, b't'])
    }

    /// Decodes the detail of a settled write. Returns `None` if it does not have this format.
    pub fn decode(detail: &[u8]) -> Option<Self> {
        decode_as(FORMAT_TRANSACTION, detail)
    }
}

/// Returns the key of the row of a user key.
pub fn row_key(key: &[u8]) -> Bytes {
    let mut row_key = Vec::with_capacity(1 + key.len());
    row_key.push(CLASS_KEY);
    row_key.extend_from_slice(key);
    row_key.into()
}

impl StateMachine for KvMachine {
    fn apply(&self, context: &ApplyContext, rows: &mut dyn Rows, command: &Bytes) -> io::Result<Bytes> {
        let answer = match KeyCommand::decode(command) {
            Some(command) if command.is_within_limits(0) => {
                put_delete_cas::apply(&mut PlainKeys { rows, revision: context.revision }, command)?
            }
            _ => CommandAnswer::Refused,
        };
        answer.encode().map_err(io::Error::other)
    }

    fn apply_versioned(
        &self,
        moment: &Moment,
        rows: &mut dyn VersionedRows,
        command: &Bytes,
    ) -> io::Result<Bytes> {
        match Digest::split(command) {
            (Some(digest), command) if moment.level >= LEVEL_DIGESTS => {
                Ok(digest.before(&self.perform(moment, rows, &command)?).into())
            }
            _ => self.perform(moment, rows, command),
        }
    }

    fn tick(&self, moment: &Moment, rows: &mut dyn VersionedRows) -> io::Result<u64> {
        let done = keys::adopt_some(rows)? + standby::tick(rows, moment)?;
        if !ends_leases(rows) {
            return Ok(done);
        }
        Ok(done + lease::end_emptied(rows, moment.level)? + lease::end_due(rows, moment)?)
    }

    fn due_ms(&self, rows: &dyn VersionsRead) -> io::Result<Option<u64>> {
        if !keys::are_adopted(rows) || standby::has_work(rows) {
            return Ok(Some(0));
        }
        if !ends_leases(rows) {
            return Ok(None);
        }
        if lease::may_be_emptied(rows)? { Ok(Some(0)) } else { lease::next_end(rows) }
    }

    fn unversioned_digest(&self, rows: &dyn VersionsRead) -> io::Result<u64> {
        unversioned::digest(rows)
    }

    fn frees_space(&self, command: &Bytes) -> bool {
        if let Some(command) = standby::Command::decode(command) {
            return command.is_small();
        }
        let (_, command) = Digest::split(command);
        let sent = sender::split(&command);
        let command = sent.as_ref().map_or(&command, |(_, command)| command);
        Decoded::decode(command, LEVEL_TXN).frees_space()
    }
}

impl KvMachine {
    /// Applies a command without its digest, and returns its answer.
    fn perform(self, moment: &Moment, rows: &mut dyn VersionedRows, command: &Bytes) -> io::Result<Bytes> {
        if moment.level >= LEVEL_FOLLOW
            && let Some(command) = standby::Command::decode(command)
        {
            return answer(&TransactionAnswer::Followed(standby::perform(rows, moment, command)?));
        }
        if let Some(standby) = standby::role(rows).filter(|_| !plant::FENCE_ONLY_AT_THE_DOOR.is_planted()) {
            return answer(&TransactionAnswer::Refused(Rejection::Standby(standby)));
        }
        // Before, a command with a sender is refused, as by a program that does not know it.
        let sent = sender::split(command).filter(|(sender, _)| moment.level >= sender::level(sender));
        let command = Decoded::decode(sent.as_ref().map_or(command, |(_, command)| command), moment.level);
        if let Some((sender, _)) = &sent
            && let Err(error) = rights::check_command(rows, moment.level, sender, &command)?
        {
            return answer(&TransactionAnswer::Refused(Rejection::Denied(error)));
        }
        if let Some(alarm) = alarms::against(rows, || command.writes_keys().then(|| command.frees_space())) {
            return answer(&TransactionAnswer::Refused(Rejection::Alarm(alarm)));
        }
        rows.set_writer(writer(rows, sent.as_ref().map_or(&Caller::Root, |(sender, _)| &sender.caller)));
        let result = match command {
            Decoded::Etcd(txn) => etcd_txn::perform(rows, moment, &txn)?,
            Decoded::Native(commit) if moment.level >= commit.level() => {
                native_txn::perform(rows, moment, &commit)?
            }
            Decoded::Renew(leases) => native_txn::renew(rows, moment, &leases)?,
            Decoded::Compact(revision) if moment.level >= LEVEL_LARGE => {
                compaction::compact(rows, moment.level, revision)?
            }
            Decoded::Auth(command) if moment.level >= command.level() => {
                TransactionAnswer::AuthChanged(auth::change(rows, command)?.err())
            }
            Decoded::Alarms(change) if moment.level >= LEVEL_ALARMS => {
                TransactionAnswer::AlarmsChanged(alarms::change(rows, change)?)
            }
            Decoded::Keys(command)
                if command.is_within_limits(moment.level) && command.count() <= native_txn::STEPS_MAX =>
            {
                return put_delete_cas::apply(&mut VersionedKeys { rows, level: moment.level }, command)?
                    .encode()
                    .map_err(io::Error::other);
            }
            // A command of a later level is refused, as by a program that does not know it.
            Decoded::Native(_)
            | Decoded::Compact(_)
            | Decoded::Auth(_)
            | Decoded::Alarms(_)
            | Decoded::Keys(_)
            | Decoded::Unknown => {
                return CommandAnswer::Refused.encode().map_err(io::Error::other);
            }
        };
        answer(&result)
    }
}

/// Returns whether the cluster decides when leases end. Each end may be a revision, which a standby must not have, nor a
/// cluster that an alarm has frozen.
fn ends_leases(rows: &dyn VersionsRead) -> bool {
    !alarms::is_frozen(rows) && (standby::role(rows).is_none() || plant::STANDBY_ENDS_LEASES.is_planted())
}

/// Returns the name that versions of a command have: that of its user. It is empty while authentication is off,
/// because no name is checked then.
fn writer(rows: &dyn VersionedRows, sender: &Caller) -> Bytes {
    let name = sender.name().filter(|_| auth::is_on(rows)).unwrap_or_default();
    Bytes::copy_from_slice(name.as_bytes())
}

/// Returns the maximum size of a value in bytes at a format level.
fn value_size_max(level: u8) -> usize {
    if level < LEVEL_LARGE { SMALL_VALUE_SIZE_MAX } else { VALUE_SIZE_MAX }
}

/// Reports a change of leases or users to the backups. Those of keys are in the history.
fn note(rows: &mut dyn VersionedRows, change: &Record) {
    let mut content = Vec::new();
    change.encode(&mut content);
    rows.note(content.into());
}

/// Encodes the answer to a command of format 2.
fn answer(answer: &TransactionAnswer) -> io::Result<Bytes> {
    encode_as(FORMAT_TRANSACTION, answer, 0).map_err(io::Error::other)
}

/// Encodes `value` as the format number, followed by CBOR. `size` is the approximate size in bytes of the
/// keys and values in it.
fn encode_as<T: Serialize>(format: u8, value: &T, size: usize) -> Result<Bytes, CodecError> {
    encode_after(&[], format, value, size)
}

/// As [`encode_as`], after the bytes `head`.
fn encode_after<T: Serialize>(head: &[u8], format: u8, value: &T, size: usize) -> Result<Bytes, CodecError> {
    let mut bytes = Vec::with_capacity(head.len() + size + 64);
    bytes.extend_from_slice(head);
    bytes.push(format);
    codec::encode_onto(value, &mut bytes)?;
    Ok(bytes.into())
}

fn decode<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Option<T> {
    decode_as(FORMAT, bytes)
}

fn decode_as<T: for<'de> Deserialize<'de>>(format: u8, bytes: &[u8]) -> Option<T> {
    match bytes.split_first() {
        Some((found, body)) if *found == format => codec::decode(body).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
