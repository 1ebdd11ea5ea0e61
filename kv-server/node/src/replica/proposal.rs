//! One write from admission to its outcome: committed, not committed, or unknown.
//!
//! If a write was never accepted, the host drops its staged data. Once a proposer has accepted it, only the
//! log determines its outcome. An error is definite for this attempt unless it is [`KvError::Unknown`].
//!
//! Each type on the way down is a format or an interface, so that the protocol and the stored data can change
//! separately:
//!
//! | type | file | use | content |
//! | --- | --- | --- | --- |
//! | `WriteOp` | `kv-client/protocol/src/api/keys/write.rs` | sent by the client | the change, in a `WriteRequest` with the id of the write |
//! | `KeyCommand` | `kv-server/machine/src/command/key_command.rs` | stored | the change as the state machine knows it, with its user before it |
//! | `ClientCommand` | `raft-node/src/state/client_command.rs` | sent to the leader | these bytes with the id of the write, still without the leader's time |
//! | `Command` | `raft-node/type-config/src/command.rs` | stored | the content of the log entry |
//! | `Proposal` | `raft-node/type-config/src/lib.rs` | given to openraft | its encoded bytes, which all nodes pass on as they are |
//!
//! The answer goes back the same way:
//!
//! | type | file | use | content |
//! | --- | --- | --- | --- |
//! | `CommandAnswer` | `kv-server/machine/src/command/key_command.rs` | stored | the effect on the keys, in a few bytes |
//! | `Record` | `raft-node/type-config/src/command.rs` | stored | the settled outcome, as it is kept in the session table: applied or rolled back, the revision, and these bytes |
//! | `Reply` | `raft-node/type-config/src/command.rs` | given to openraft | the result of any entry, which openraft returns to the proposal that waits |
//! | `WriteOutcome` | `raft-node/src/outcome.rs` | returned by `Node::write` | also *refused* and *unknown*: there is no reply |
//! | `WriteAnswer` | `kv-client/protocol/src/api/keys/write.rs` | sent to the client | the settled outcome (`WriteReply`), and the leader to ask next time |
//! | `Outcome` | `kv-client/requests/src/outcome.rs` | returned by `Client::put` | the result of all attempts, from which the exit code follows |
//!
//! If the client asked a follower, the `Reply` travels between them as an `AskAnswer`
//! (`raft-node/src/network/messages.rs`).

use std::io;

use bytes::Bytes;
use kv_client_protocol::api::{
    Denial, Expect, KEY_SIZE_MAX, KvError, Login, NAME_SIZE_MAX, ResolveRequest, Resolved, Standby, Txn,
    Unknowable, VALUE_SIZE_MAX, WriteOp, WriteReply,
};
use kv_server_machine as machine;
use kv_server_machine::digest::Digest;
use kv_server_machine::native_txn::{Rejection, TransactionAnswer, TransactionCommand};
use kv_server_machine::{CommandAnswer, KeyCommand, KvMachine, keys};
use raft_node::Node;
use raft_node::command::{BODY_SIZE_MAX, Record, Verdict};
use raft_node::machine::VersionsRead;
use raft_node::outcome::WriteOutcome;
use raft_types::Numbering;
use rpc_core::runtime::Instant;
use serde::Serialize;

use super::refusal;
use crate::types::Error;

// A client that respects the window of the protocol also respects that of the log.
const _: () = assert!(kv_client_protocol::api::SEQUENCE_WINDOW <= raft_node::command::SEQUENCE_WINDOW);

// Whatever the new value, an expected one that does not fit into the same log entry is large. So no small write
// can set it, which `Node::write_alone` lets pass.
const _: () = assert!(ENTRY_OVERHEAD_MAX - KEY_SIZE_MAX - COMMAND_OVERHEAD > 16 << 10);

/// Id of a write, as each of its attempts carries it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteId {
    pub(crate) cluster: u128,
    pub(crate) session: u64,
    pub(crate) sequence: u64,
    /// All writes of the session with a lower sequence are answered.
    pub(crate) floor: u64,
}

/// Attempt of a write: its name, and the digest of what the client has asked for under that name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    id: WriteId,
    digest: Digest,
}

impl Attempt {
    /// Returns an attempt of `request`, which must be the same for all attempts of the write, on nodes of all versions.
    pub(crate) fn new(id: WriteId, request: &impl Serialize) -> Result<Self, KvError> {
        let digest = Digest::of(request).map_err(|error| KvError::Disk { reason: error.to_string() })?;
        Ok(Self { id, digest })
    }

    /// Returns the bytes before the command.
    fn head(&self, sender: &Login) -> Vec<u8> {
        self.digest.before(&machine::sender::head(sender))
    }

    /// Returns the record of the settled write, unless it is that of a different write with the same name.
    fn own_record(&self, outcome: WriteOutcome, node: &Node<KvMachine>) -> Result<Record, KvError> {
        let (digest, record) = settled_with_digest(outcome, node)?;
        let is_own = match digest {
            Some(digest) => digest == self.digest,
            // A tombstone holds for every write with this name. An older session may have records from before the
            // digests. In a newer one, only etcd's transactions have none, and no client can repeat those by their token.
            None => record.verdict == Verdict::RolledBack || !self.is_session_stamped(),
        };
        if is_own || kv_client_requests::plant::RECORD_REPLAYED.is_planted() {
            Ok(record)
        } else if Numbering::of(self.id.session).has_stamp(self.id.sequence) {
            Err(KvError::Denied { reason: Denial::TOKEN_USED.to_owned() })
        } else {
            // Without a stamp, this is most likely a copy of a client. All versions open a new session after this error.
            Err(KvError::SessionExpired)
        }
    }

    fn is_session_stamped(&self) -> bool {
        Numbering::of(self.id.session) == Numbering::Stamped
    }
}

/// Proposes a write for a client, and returns its outcome.
pub(crate) async fn write(
    node: &Node<KvMachine>,
    id: WriteId,
    op: WriteOp,
    sender: &Login,
    deadline: Instant,
) -> Result<WriteReply, Error> {
    let WriteId { session, sequence, floor, .. } = id;
    let attempt = Attempt::new(id, &op)?;
    let head = &attempt.head(sender);
    let outcome = match op {
        WriteOp::Cas { key, expect: Expect::Value(expected), value } if !fits(&key, &expected, &value) => {
            let make = |rows: &dyn VersionsRead| shortened(rows, key, &expected, value, head);
            node.write_alone((session, sequence, floor), make, deadline).await
        }
        op => node.write(session, sequence, floor, command(op, head)?, deadline).await,
    };
    let record = attempt.own_record(outcome, node)?;
    match TransactionAnswer::decode(&record.detail) {
        // The right was taken away after the request was admitted.
        Some(TransactionAnswer::Refused(Rejection::Denied(error))) => Err(error.into()),
        Some(TransactionAnswer::Refused(Rejection::Standby(standby))) => Err(too_late(standby)),
        Some(TransactionAnswer::Refused(Rejection::Alarm(kind))) => Err(Error::Alarm(kind.into())),
        _ => Ok(reply(&record)?),
    }
}

/// Returns the error of a write that was admitted just before the cluster became a standby.
pub(crate) fn too_late(role: Standby) -> Error {
    let rest = match role {
        Standby::Follows => "a source, and takes no writes",
        Standby::Fenced => "for a switch to its standby",
    };
    Error::standby(role, rest)
}

/// Returns whether only the leader can propose a write.
pub(crate) fn needs_leader(op: &WriteOp) -> bool {
    match op {
        WriteOp::Cas { key, expect: Expect::Value(expected), value } => !fits(key, expected, value),
        _ => false,
    }
}

/// Returns whether a compare-and-set fits into a log entry with its expected value. Two values of the maximum
/// size do not.
fn fits(key: &Bytes, expected: &Bytes, value: &Bytes) -> bool {
    let size_max = machine::VALUE_SIZE_MAX + ENTRY_OVERHEAD_MAX;
    key.len() + expected.len() + value.len() + COMMAND_OVERHEAD <= size_max
}

/// Size in bytes of a log entry besides a value of the maximum size.
const ENTRY_OVERHEAD_MAX: usize = BODY_SIZE_MAX - VALUE_SIZE_MAX;
/// Upper bound of the size in bytes of a compare-and-set besides its key and values.
const COMMAND_OVERHEAD: usize = 128 + NAME_SIZE_MAX;

/// Returns a compare-and-set with the revision that wrote the expected value in its place.
fn shortened(
    rows: &dyn VersionsRead,
    key: Bytes,
    expected: &Bytes,
    value: Bytes,
    head: &[u8],
) -> io::Result<Bytes> {
    let revision = match keys::find(rows, &key, rows.span().newest)? {
        Some(found) if found.value(rows)? == *expected => found.version.revision,
        // The write is proposed all the same, because it can only be settled in the log.
        _ => REVISION_NEVER,
    };
    let command = KeyCommand::Cas { key, expect: machine::Expect::Revision(revision), value };
    command.encode_after(head).map_err(io::Error::other)
}

/// Revision that no write ever has.
const REVISION_NEVER: u64 = u64::MAX;

/// Proposes a command for a client, and returns its record.
pub(crate) async fn commit(
    node: &Node<KvMachine>,
    attempt: Attempt,
    command: TransactionCommand,
    sender: &Login,
    deadline: Instant,
) -> Result<Record, KvError> {
    let command = command.encode_after(&attempt.head(sender));
    let command = command.map_err(|error| KvError::Disk { reason: error.to_string() })?;
    let WriteId { session, sequence, floor, .. } = attempt.id;
    attempt.own_record(node.write(session, sequence, floor, command, deadline).await, node)
}

/// Returns the record of a settled write.
pub fn settled(outcome: WriteOutcome, node: &Node<KvMachine>) -> Result<Record, KvError> {
    settled_with_digest(outcome, node).map(|(_, record)| record)
}

/// As [`settled`], with the digest of the request that has made the record.
fn settled_with_digest(
    outcome: WriteOutcome,
    node: &Node<KvMachine>,
) -> Result<(Option<Digest>, Record), KvError> {
    match outcome {
        WriteOutcome::Settled(record) => {
            let (digest, detail) = Digest::split(&record.detail);
            Ok((digest, Record { detail, ..record }))
        }
        WriteOutcome::Stale => Err(KvError::Stale),
        WriteOutcome::SessionExpired => Err(KvError::SessionExpired),
        WriteOutcome::RecordsFull => Err(KvError::RecordsFull),
        WriteOutcome::Refused(refused) => Err(refusal::of(refused, node)),
        WriteOutcome::Unknown => Err(KvError::Unknown),
    }
}

/// Settles the outcome of a write: returns the recorded one, or rolls the write back permanently.
pub(crate) async fn resolve(
    node: &Node<KvMachine>,
    request: ResolveRequest,
    deadline: Instant,
) -> Result<Resolved, KvError> {
    let ResolveRequest { session, sequence, .. } = request;
    match node.resolve(session, sequence, deadline).await {
        WriteOutcome::Stale => Ok(Resolved::Unknowable(Unknowable::AnswerReceived)),
        WriteOutcome::SessionExpired => Ok(Resolved::Unknowable(Unknowable::SessionExpired)),
        outcome => reply(&settled(outcome, node)?).map(Resolved::Settled),
    }
}

/// Converts an operation from the protocol's type to that of the log. The two may change independently.
fn command(op: WriteOp, head: &[u8]) -> Result<Bytes, KvError> {
    let command = match op {
        WriteOp::Put { key, value } => KeyCommand::Put { key, value },
        WriteOp::Delete { key } => KeyCommand::Delete { key },
        WriteOp::Cas { key, expect, value } => KeyCommand::Cas { key, expect: expected(expect), value },
        WriteOp::Txn(Txn { conditions, changes }) => {
            let conditions = conditions.into_iter().map(|(key, expect)| (key, expected(expect))).collect();
            KeyCommand::Txn { conditions, changes }
        }
    };
    // Plain data always has an encoding. Nothing was proposed.
    command.encode_after(head).map_err(|error| KvError::Disk { reason: error.to_string() })
}

fn expected(expect: Expect) -> machine::Expect {
    match expect {
        Expect::Absent => machine::Expect::Absent,
        Expect::Revision(revision) => machine::Expect::Revision(revision),
        Expect::Value(value) => machine::Expect::Value(value),
    }
}

fn reply(record: &Record) -> Result<WriteReply, KvError> {
    let revision = record.revision;
    if let Some(answer) =
        TransactionAnswer::decode(&record.detail).filter(|_| record.verdict == Verdict::Applied)
    {
        return Ok(reply_of_transaction(revision, &answer));
    }
    match (record.verdict, CommandAnswer::decode(&record.detail)) {
        (Verdict::RolledBack, _) => Ok(WriteReply::RolledBack { revision }),
        (Verdict::Applied, Some(CommandAnswer::Written { existed } | CommandAnswer::Deleted { existed })) => {
            Ok(WriteReply::Committed { revision, existed })
        }
        (Verdict::Applied, Some(CommandAnswer::ConditionFailed { mod_revision, number })) => {
            Ok(WriteReply::ConditionFailed { revision, mod_revision, number })
        }
        (Verdict::Applied, Some(CommandAnswer::Refused)) => Ok(WriteReply::Rejected { revision }),
        // The write is settled, but a newer version encoded the result, and this version cannot decode it.
        (Verdict::Applied, None) => Err(KvError::Unknown),
    }
}

/// Returns the outcome of a transaction for a client that has only its token.
fn reply_of_transaction(revision: u64, answer: &TransactionAnswer) -> WriteReply {
    match *answer {
        TransactionAnswer::Performed { existed, .. } => WriteReply::Committed { revision, existed },
        TransactionAnswer::ConditionFailed { modified, number } => {
            WriteReply::ConditionFailed { revision, mod_revision: modified, number: Some(number) }
        }
        TransactionAnswer::AuthChanged(None)
        | TransactionAnswer::Compacted
        | TransactionAnswer::AlarmsChanged(_) => WriteReply::Committed { revision, existed: false },
        // A renewal has no token.
        TransactionAnswer::Refused(_)
        | TransactionAnswer::Renewed(_)
        | TransactionAnswer::Followed(_)
        | TransactionAnswer::AuthChanged(Some(_)) => WriteReply::Rejected { revision },
    }
}

#[cfg(test)]
mod tests {
    use raft_node::command::DETAIL_SIZE_MAX;

    use super::*;

    fn record(verdict: Verdict, detail: &[u8]) -> Record {
        Record { verdict, revision: 7, detail: Bytes::copy_from_slice(detail) }
    }

    #[test]
    fn a_settled_record_that_cannot_be_read_is_unknown_never_a_failure() {
        for detail in [&b""[..], b"\x02\x00", b"\x01\xff", &[0; DETAIL_SIZE_MAX]] {
            assert_eq!(reply(&record(Verdict::Applied, detail)), Err(KvError::Unknown));
        }
    }

    #[test]
    fn a_resolved_transaction_tells_whether_a_changed_key_existed() {
        for existed in [false, true] {
            let performed =
                TransactionAnswer::Performed { seen: 6, lease: None, existed, path: Bytes::new() };
            assert_eq!(reply_of_transaction(7, &performed), WriteReply::Committed { revision: 7, existed });
        }
    }

    #[test]
    fn a_tombstone_is_rolled_back_whatever_its_detail() {
        let expected = Ok(WriteReply::RolledBack { revision: 7 });
        assert_eq!(reply(&record(Verdict::RolledBack, b"")), expected);
        assert_eq!(reply(&record(Verdict::RolledBack, b"garbage")), expected);
    }
}
