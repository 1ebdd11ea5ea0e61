//! Replicated state machine: keys and values with put, delete, compare-and-set, transactions and leases.
//!
//! The result of a command depends only on the rows, the command, its revision and the cluster clock. The
//! machine does not know sessions: the host decides which write is applied, and applies it once. The types
//! here are durable formats, in the log and in the rows. Any change to them needs a new format number.
//!
//! This file has the commands and rows of format level 0, and `levels` says when each other part applies:
//! - rows: `keys` with their versions, `lease`, `auth` with `token_ends`, `alarms`, and the state of a standby (`follow`)
//! - commands: `native_txn`, `etcd_txn` and `compaction`
//! - around a command: its `sender`, whose `rights` are checked again when it is applied, and the `digest` of its request
//! - whole states: `export`, `import`, `replay`, and the digest of their `unversioned` rows

use std::io;

use bytes::{BufMut, Bytes, BytesMut};
use kv_backup::Record;
use kv_client_protocol::api::{Caller, Login};
use raft_node::host::RowRange;
use raft_node::machine::{ApplyContext, Moment, Rows, RowsRead, StateMachine, VersionedRows, VersionsRead};
use rpc_core::rpc::codec::{self, CodecError};
use serde::{Deserialize, Serialize};

use self::command::Decoded;
use self::digest::Digest;
use self::native_txn::{Rejection, TransactionAnswer, TransactionCommand};
use crate::machine::levels::{
    LEVEL_ALARMS, LEVEL_DIGESTS, LEVEL_FOLLOW, LEVEL_LARGE, LEVEL_TERMS, LEVEL_TXN,
};
use crate::plant;

pub(crate) mod alarms;
pub(crate) mod auth;
mod command;
pub(crate) mod compaction;
pub(crate) mod digest;
pub(crate) mod etcd_txn;
pub(crate) mod export;
pub(crate) mod follow;
pub(crate) mod import;
pub(crate) mod keys;
pub(crate) mod lease;
pub(crate) mod levels;
pub(crate) mod native_txn;
pub(crate) mod replay;
pub(crate) mod rights;
pub(crate) mod sender;
pub(crate) mod token_ends;
mod unversioned;
pub(crate) mod walk;

/// Maximum size of a key in bytes; the minimum is one byte. Part of the log format: a command beyond it is
/// refused.
pub const KEY_SIZE_MAX: usize = 4 * 1024;
/// Maximum size of a value in bytes. Part of the log format: a command beyond it is refused.
pub const VALUE_SIZE_MAX: usize = 2 * 1024 * 1024;
/// Maximum size in bytes of a value that comes through etcd's API or from its files, since format level 8.
#[doc(hidden)]
pub const HUGE_VALUE_SIZE_MAX: usize = 10 * 1024 * 1024;
/// Maximum size of a value in bytes before format level 4.
pub(crate) const SMALL_VALUE_SIZE_MAX: usize = 1024 * 1024;
/// Maximum number of keys that a transaction changes, and that a lease has, before `LEVEL_BULK`. Part of the log
/// format.
pub(crate) const CHANGED_KEYS_MAX: usize = 4_096;

/// Key-value state machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct KvMachine;

/// Command of this state machine in a log entry. Encoded as the format number [`FORMAT`] in one byte, then this as CBOR.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyCommand {
    /// Sets a key, whether it exists or not.
    Put {
        /// Key to set.
        key: Bytes,
        /// New value.
        value: Bytes,
    },
    /// Removes a key, if it exists.
    Delete {
        /// Key to remove.
        key: Bytes,
    },
    /// Sets a key if the condition holds.
    Cas {
        /// Key to set.
        key: Bytes,
        /// Condition on the current state of the key.
        expect: Expect,
        /// New value.
        value: Bytes,
    },
    /// Changes several keys if all conditions hold; otherwise changes none.
    Txn {
        /// Conditions on the current state of keys.
        conditions: Vec<(Bytes, Expect)>,
        /// New values of keys, applied in this order. `None` removes a key.
        changes: Vec<(Bytes, Option<Bytes>)>,
    },
}

/// Condition of a [`KeyCommand::Cas`] or [`KeyCommand::Txn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    /// The key does not exist.
    Absent,
    /// The key was last written at this revision.
    Revision(u64),
    /// The key holds exactly these bytes.
    Value(Bytes),
}

/// Result of a command, kept in the session table. Encoded as the format number in one byte, then this as
/// CBOR. It takes a few bytes and never contains values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandAnswer {
    /// The keys were set.
    Written {
        /// True if any of them existed before.
        existed: bool,
    },
    /// The key does not exist any more.
    Deleted {
        /// True if it existed before.
        existed: bool,
    },
    /// A condition did not hold; nothing was changed.
    ConditionFailed {
        /// Revision of the last write of the key; `None` if the key does not exist.
        mod_revision: Option<u64>,
        /// Number of the first condition of a transaction that did not hold, counted from 1. `None` for a
        /// compare-and-set.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        number: Option<u32>,
    },
    /// The command cannot be decoded or exceeds a limit; nothing was changed.
    Refused,
}

/// Row of a key.
///
/// Layout, big-endian: format number (1 byte), create revision (8), modification revision (8), the value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Revision of the write that created the key. A key that is deleted and set again gets a new one.
    pub create_revision: u64,
    /// Revision of the last write.
    pub mod_revision: u64,
    /// Value of the key.
    pub value: Bytes,
}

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
/// Encoded answer to a put that created its key.
const CREATED: &[u8] = b"\x01\xa1\x67Written\xa1\x67existed\xf4";
/// Encoded answer to a put that replaced a value.
const REPLACED: &[u8] = b"\x01\xa1\x67Written\xa1\x67existed\xf5";
/// Size of a row without the value, in bytes.
const ROW_HEADER_SIZE: usize = 17;

/// Earlier name of [`KeyCommand`].
#[deprecated(note = "renamed to KeyCommand")]
pub type Command = KeyCommand;

impl KeyCommand {
    /// Encodes the command for the log.
    ///
    /// # Errors
    /// Never fails in practice: plain data always has an encoding.
    pub fn encode(&self) -> Result<Bytes, CodecError> {
        self.encode_for(&Caller::Root.into())
    }

    /// As [`KeyCommand::encode`], for a command of this client. Others than [`Caller::Root`] need format level 5.
    pub(crate) fn encode_for(&self, sender: &Login) -> Result<Bytes, CodecError> {
        self.encode_after(&sender::head(sender))
    }

    /// As [`KeyCommand::encode`], after the bytes `head`: the digest and the sender.
    pub(crate) fn encode_after(&self, head: &[u8]) -> Result<Bytes, CodecError> {
        let size = match self {
            Self::Put { key, value } | Self::Cas { key, value, .. } => key.len() + value.len(),
            Self::Delete { .. } | Self::Txn { .. } => 0,
        };
        encode_after(head, FORMAT, self, size)
    }

    /// Decodes the output of [`KeyCommand::encode`]. Returns `None` if the bytes do not have this format.
    fn decode(bytes: &Bytes) -> Option<Self> {
        Self::decode_put_or_cas(bytes).or_else(|| decode(bytes))
    }

    /// Decodes a put or a cas, without a search for its fields by their names. The value shares the memory of
    /// `bytes`. Returns `None` for everything else.
    fn decode_put_or_cas(bytes: &Bytes) -> Option<Self> {
        let value = |field: &[u8]| codec::byte_string(&bytes.slice_ref(field.strip_prefix(b"\x65value")?));
        if let Some(fields) = bytes.strip_prefix(b"\x01\xa1\x63Put\xa2\x63key") {
            let (key, size) = codec::decode_first(fields).ok()?;
            return Some(Self::Put { key, value: value(&fields[size..])? });
        }
        let fields = bytes.strip_prefix(b"\x01\xa1\x63Cas\xa3\x63key")?;
        let (key, size) = codec::decode_first(fields).ok()?;
        let fields = fields[size..].strip_prefix(b"\x66expect")?;
        let (expect, size) = codec::decode_first(fields).ok()?;
        Some(Self::Cas { key, expect, value: value(&fields[size..])? })
    }

    /// Returns the number of conditions and changes.
    fn count(&self) -> usize {
        if let Self::Txn { conditions, changes } = self { conditions.len() + changes.len() } else { 1 }
    }

    /// Returns whether all keys and values are within the limits of a format level.
    fn is_within_limits(&self, level: u8) -> bool {
        let is_key = |key: &Bytes| (1..=KEY_SIZE_MAX).contains(&key.len());
        let is_value = |value: &Bytes| value.len() <= value_size_max(level);
        match self {
            Self::Put { key, value } | Self::Cas { key, value, .. } => is_key(key) && is_value(value),
            Self::Delete { key } => is_key(key),
            Self::Txn { conditions, changes } => {
                conditions.iter().all(|(key, _)| is_key(key))
                    && changes.iter().all(|(key, value)| is_key(key) && value.as_ref().is_none_or(is_value))
            }
        }
    }
}

impl TransactionCommand {
    /// Encodes the command for the log.
    ///
    /// # Errors
    /// Never fails in practice: plain data always has an encoding.
    pub(crate) fn encode(&self) -> Result<Bytes, CodecError> {
        self.encode_for(&Caller::Root.into())
    }

    /// As [`KeyCommand::encode_for`].
    pub(crate) fn encode_for(&self, sender: &Login) -> Result<Bytes, CodecError> {
        self.encode_after(&sender::head(sender))
    }

    /// As [`KeyCommand::encode_after`].
    pub(crate) fn encode_after(&self, head: &[u8]) -> Result<Bytes, CodecError> {
        encode_after(head, FORMAT_TRANSACTION, self, 0)
    }
}

impl TransactionAnswer {
    /// Returns whether `detail` is a [`TransactionAnswer::Performed`], without decoding its fields.
    pub(crate) fn is_performed(detail: &[u8]) -> bool {
        // A map with the one key `t`.
        detail.starts_with(&[FORMAT_TRANSACTION, 0xa1, 0x61, b't'])
    }

    /// Decodes the detail of a settled write. Returns `None` if it does not have this format.
    pub(crate) fn decode(detail: &[u8]) -> Option<Self> {
        decode_as(FORMAT_TRANSACTION, detail)
    }
}

impl CommandAnswer {
    /// Encodes the answer. Most are the same two, the answers to puts, and need no memory.
    fn encode(&self) -> Result<Bytes, CodecError> {
        match self {
            Self::Written { existed: false } => Ok(Bytes::from_static(CREATED)),
            Self::Written { existed: true } => Ok(Bytes::from_static(REPLACED)),
            answer => encode_as(FORMAT, answer, 0),
        }
    }

    /// Decodes the detail of a settled write. Returns `None` if it does not have this format.
    pub fn decode(detail: &[u8]) -> Option<Self> {
        match detail {
            CREATED => Some(Self::Written { existed: false }),
            REPLACED => Some(Self::Written { existed: true }),
            _ => decode(detail),
        }
    }
}

impl Row {
    fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(ROW_HEADER_SIZE + self.value.len());
        bytes.put_u8(FORMAT);
        bytes.put_u64(self.create_revision);
        bytes.put_u64(self.mod_revision);
        bytes.put_slice(&self.value);
        bytes.freeze()
    }

    fn decode(bytes: &Bytes) -> io::Result<Self> {
        let number = |at: usize| {
            let field = bytes.get(at..at + 8).and_then(|field| field.try_into().ok());
            field.map(u64::from_be_bytes)
        };
        match (bytes.first(), number(1), number(9)) {
            (Some(&FORMAT), Some(create_revision), Some(mod_revision)) => {
                Ok(Self { create_revision, mod_revision, value: bytes.slice(ROW_HEADER_SIZE..) })
            }
            (format, ..) => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("row of {} bytes with format {format:?}, expected format {FORMAT}", bytes.len()),
            )),
        }
    }
}

/// Returns the row of a user key, or `None` if the key does not exist.
///
/// # Errors
/// Fails if the disk fails or the row is damaged.
pub fn row(rows: &(impl RowsRead + ?Sized), key: &[u8]) -> io::Result<Option<Row>> {
    rows.get(&row_key(key))?.map(|bytes| Row::decode(&bytes)).transpose()
}

/// Returns the rows of the user keys with `from <= key` and, if given, `key < to`.
pub fn rows_of(from: &[u8], to: Option<&[u8]>) -> RowRange {
    let end = to.map_or_else(|| Bytes::from_static(&[CLASS_KEY + 1]), row_key);
    RowRange { from: row_key(from), to: Some(end) }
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
                change(&mut PlainKeys(context.revision, rows), command)?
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
        let done = keys::adopt_some(rows)? + follow::tick(rows, moment)?;
        if !ends_leases(rows) {
            return Ok(done);
        }
        Ok(done + lease::end_emptied(rows, moment.level)? + lease::end_due(rows, moment)?)
    }

    fn due_ms(&self, rows: &dyn VersionsRead) -> io::Result<Option<u64>> {
        if !keys::are_adopted(rows) || follow::has_work(rows) {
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
        if let Some(command) = follow::Command::decode(command) {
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
            && let Some(command) = follow::Command::decode(command)
        {
            return answer(&TransactionAnswer::Followed(follow::perform(rows, moment, command)?));
        }
        if let Some(standby) = follow::standby(rows).filter(|_| !plant::FENCE_ONLY_AT_THE_DOOR.is_planted()) {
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
            Decoded::Native(TransactionCommand::Transaction(transaction)) => {
                native_txn::perform(rows, moment, &transaction, None, &[])?
            }
            Decoded::Native(TransactionCommand::With(transaction, terms)) if moment.level >= LEVEL_TERMS => {
                native_txn::perform(rows, moment, &transaction, Some(&terms), &[])?
            }
            Decoded::Native(TransactionCommand::Increment(transaction, terms, increments))
                if moment.level >= levels::of_increments(&increments) =>
            {
                native_txn::perform(rows, moment, &transaction, terms.as_ref(), &increments.0)?
            }
            Decoded::Native(TransactionCommand::Renew(leases)) => native_txn::renew(rows, moment, &leases)?,
            Decoded::Native(TransactionCommand::Compact(revision)) if moment.level >= LEVEL_LARGE => {
                compaction::compact(rows, moment.level, revision)?
            }
            Decoded::Native(TransactionCommand::Auth(command)) if moment.level >= command.level() => {
                TransactionAnswer::AuthChanged(auth::change(rows, command)?.err())
            }
            Decoded::Native(TransactionCommand::Alarms(change)) if moment.level >= LEVEL_ALARMS => {
                TransactionAnswer::AlarmsChanged(alarms::change(rows, change)?)
            }
            Decoded::Keys(command)
                if command.is_within_limits(moment.level) && command.count() <= native_txn::STEPS_MAX =>
            {
                return change(&mut VersionedKeys(moment.level, rows), command)?
                    .encode()
                    .map_err(io::Error::other);
            }
            // A command of a later level is refused, as by a program that does not know it.
            Decoded::Native(_) | Decoded::Keys(_) | Decoded::Unknown => {
                return CommandAnswer::Refused.encode().map_err(io::Error::other);
            }
        };
        answer(&result)
    }
}

/// Returns whether the cluster decides when leases end. Each end may be a revision, which a standby must not have, nor a
/// cluster that an alarm has frozen.
fn ends_leases(rows: &dyn VersionsRead) -> bool {
    !alarms::is_frozen(rows) && (follow::standby(rows).is_none() || plant::STANDBY_ENDS_LEASES.is_planted())
}

/// Returns the name that versions of a command have: that of its user. It is empty while authentication is off,
/// because no name is checked then.
fn writer(rows: &dyn VersionedRows, sender: &Caller) -> Bytes {
    let name = sender.name().filter(|_| auth::is_on(rows)).unwrap_or_default();
    Bytes::copy_from_slice(name.as_bytes())
}

/// Returns the maximum size of a value in bytes at a format level.
pub(crate) fn value_size_max(level: u8) -> usize {
    if level < LEVEL_LARGE { SMALL_VALUE_SIZE_MAX } else { VALUE_SIZE_MAX }
}

/// Applies a command.
fn change(keys: &mut (impl Keys + ?Sized), command: KeyCommand) -> io::Result<CommandAnswer> {
    let mut existed = false;
    match command {
        KeyCommand::Put { key, value } => existed = keys.write(&key, Some(value))?,
        KeyCommand::Delete { key } => return Ok(CommandAnswer::Deleted { existed: keys.write(&key, None)? }),
        KeyCommand::Cas { key, expect, value } => {
            if let Some(mod_revision) = keys.failure(&key, &expect)? {
                return Ok(CommandAnswer::ConditionFailed { mod_revision, number: None });
            }
            existed = keys.write(&key, Some(value))?;
        }
        KeyCommand::Txn { conditions, changes } => {
            for (number, (key, expect)) in (1..).zip(conditions) {
                if let Some(mod_revision) = keys.failure(&key, &expect)? {
                    return Ok(CommandAnswer::ConditionFailed { mod_revision, number: Some(number) });
                }
            }
            for (key, value) in changes {
                existed |= keys.write(&key, value)?;
            }
        }
    }
    Ok(CommandAnswer::Written { existed })
}

/// Keys as a command sees them, whatever the format of their rows.
trait Keys {
    /// If the condition does not hold, returns the revision of the last write to the key, if it exists.
    fn failure(&mut self, key: &[u8], expect: &Expect) -> io::Result<Option<Option<u64>>>;

    /// Sets or removes a key. Returns whether it existed before.
    fn write(&mut self, key: &[u8], value: Option<Bytes>) -> io::Result<bool>;
}

/// Keys before format level 1, with the revision of the command.
struct PlainKeys<'a>(u64, &'a mut dyn Rows);

impl Keys for PlainKeys<'_> {
    fn failure(&mut self, key: &[u8], expect: &Expect) -> io::Result<Option<Option<u64>>> {
        let current = row(self.1, key)?;
        let holds = match (expect, &current) {
            (Expect::Absent, current) => current.is_none(),
            (Expect::Revision(_) | Expect::Value(_), None) => false,
            (Expect::Revision(revision), Some(row)) => row.mod_revision == *revision,
            (Expect::Value(value), Some(row)) => row.value == *value,
        };
        Ok((!holds).then_some(current.map(|row| row.mod_revision)))
    }

    fn write(&mut self, key: &[u8], value: Option<Bytes>) -> io::Result<bool> {
        let Self(mod_revision, rows) = self;
        let current = row(*rows, key)?;
        if let Some(value) = value {
            let create_revision = current.as_ref().map_or(*mod_revision, |row| row.create_revision);
            let row = Row { create_revision, mod_revision: *mod_revision, value };
            rows.put(&row_key(key), row.encode())?;
        } else if current.is_some() {
            rows.delete(&row_key(key))?;
        }
        Ok(current.is_some())
    }
}

/// Keys since format level 1, with the level.
struct VersionedKeys<'a>(u8, &'a mut dyn VersionedRows);

impl Keys for VersionedKeys<'_> {
    fn failure(&mut self, key: &[u8], expect: &Expect) -> io::Result<Option<Option<u64>>> {
        let Self(_, rows) = self;
        let current = keys::current(*rows, key)?;
        let holds = match (expect, &current) {
            (Expect::Absent, current) => current.is_none(),
            (Expect::Revision(_) | Expect::Value(_), None) => false,
            (Expect::Revision(revision), Some(version)) => version.revision == *revision,
            (Expect::Value(value), Some(version)) => {
                version.size as usize == value.len() && rows.version_value(&row_key(key), version)? == *value
            }
        };
        Ok((!holds).then_some(current.map(|version| version.revision)))
    }

    fn write(&mut self, key: &[u8], value: Option<Bytes>) -> io::Result<bool> {
        let Self(level, rows) = self;
        let before = keys::write(*rows, key, value, 0)?;
        if let Some(held) = before.map(|before| before.tag).filter(|held| *held != 0) {
            lease::end_lost(*rows, *level, held)?;
        }
        Ok(before.is_some())
    }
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
pub(crate) mod tests;
