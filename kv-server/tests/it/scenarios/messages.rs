//! Text of calls and log entries. The messages between nodes are private types, so they are read as plain CBOR
//! (`raft-node/src/network/messages.rs`).

use kv_client::api::{
    CommitAnswer, CommitReply, CommitRequest, Condition, GetReply, GetRequest, KvError, Operation,
    ResolveRequest, Resolved, Test, Transaction, WriteAnswer, WriteOp, WriteReply, WriteRequest,
};
use raft_node::command::Command;
use rpc_core::rpc::MethodId;
use rpc_core::rpc::codec::{self, Value};
use rpc_core::wire::{Form, status};

/// Methods that the transcript shows. Heartbeats and pre-votes are not among them.
#[derive(Clone, Copy)]
pub(super) enum Method {
    Write,
    Commit,
    Resolve,
    Get,
    Forward,
    Append,
    Vote,
    ReadIndex,
    Witness,
    InstallSnapshot,
}

impl Method {
    pub(super) fn of(id: u32) -> Option<Self> {
        let all = [
            ("kv.write", Self::Write),
            ("kv.commit", Self::Commit),
            ("kv.resolve", Self::Resolve),
            ("kv.get", Self::Get),
            ("raft.ask", Self::Forward),
            ("raft.ask_all", Self::Forward),
            ("raft.append", Self::Append),
            ("raft.vote", Self::Vote),
            ("raft.read_index", Self::ReadIndex),
            ("raft.witness", Self::Witness),
            ("raft.snapshot.finish", Self::InstallSnapshot),
        ];
        all.into_iter().find(|(name, _)| MethodId::of(name).0 == id).map(|(_, method)| method)
    }
}

/// Short names for writes, whose sessions and sequences are large numbers.
#[derive(Default)]
pub(super) struct Names(Vec<(u64, u64)>);

impl Names {
    fn write(&mut self, session: u64, sequence: u64) -> String {
        if !self.0.contains(&(session, sequence)) {
            self.0.push((session, sequence));
        }
        format!("write {}", 1 + self.0.iter().position(|id| *id == (session, sequence)).unwrap())
    }

    /// Returns the text of a request, or `None` for an append without entries.
    pub(super) fn request(&mut self, method: Method, body: &[u8]) -> Option<String> {
        let between_nodes = || field(&codec::decode(body).unwrap(), "b").unwrap().clone();
        Some(match method {
            Method::Write => {
                let WriteRequest { session, sequence, op, .. } = codec::decode(body).unwrap();
                format!("{}: {}", self.write(session, sequence), operation(&op))
            }
            Method::Commit => {
                let CommitRequest { session, sequence, transaction, .. } = codec::decode(body).unwrap();
                format!("{}: {}", self.write(session, sequence), cas(&transaction))
            }
            Method::Resolve => {
                let ResolveRequest { session, sequence, .. } = codec::decode(body).unwrap();
                format!("resolve {}", self.write(session, sequence))
            }
            Method::Get => format!("get {}", text(&codec::decode::<GetRequest>(body).unwrap().key)),
            Method::Forward => "forward it to the leader".to_owned(),
            Method::Append => {
                let message = between_nodes();
                let entries = field(field(&message, "a")?, "e")?.as_array().filter(|all| !all.is_empty())?;
                let entries: Vec<String> = entries.iter().map(|entry| self.entry(entry)).collect();
                format!("append {}", entries.join(", "))
            }
            Method::Vote => format!("vote for me in term {}", number(item(field(&between_nodes(), "v")?, 0))),
            Method::ReadIndex => "what is your commit index?".to_owned(),
            Method::Witness => "who is your leader?".to_owned(),
            Method::InstallSnapshot => "install the snapshot that I have sent".to_owned(),
        })
    }

    fn entry(&mut self, entry: &Value) -> String {
        let content = match field(item(entry, 1), "n").and_then(Value::as_bytes).map(Vec::as_slice) {
            None => "no-op".to_owned(),
            // The format and the leader's clock come before the command.
            Some([COMMAND_OF_CLIENT, rest @ ..]) => match codec::decode(&rest[8..]).unwrap() {
                Command::Write { session, sequence, .. } => self.write(session, sequence),
                Command::Resolve { session, sequence, .. } => {
                    format!("resolve {}", self.write(session, sequence))
                }
                _ => "session".to_owned(),
            },
            Some(_) => "clock tick".to_owned(),
        };
        format!("entry {} ({content})", index(item(entry, 0)))
    }
}

pub(super) fn response(method: Method, status: u64, body: &[u8]) -> String {
    match (status, method) {
        (status::OK, _) => {}
        (status::METHOD_ERROR, Method::Write | Method::Commit | Method::Resolve | Method::Get) => {
            return codec::decode::<KvError>(body).unwrap().to_string();
        }
        _ => return "refused".to_owned(),
    }
    let value: Value = codec::decode(body).unwrap();
    match method {
        Method::Write => reply(codec::decode::<WriteAnswer>(body).unwrap().reply),
        Method::Commit => match codec::decode::<CommitAnswer>(body).unwrap().reply {
            CommitReply::Committed(performed) => format!("committed at revision {}", performed.revision),
            CommitReply::ConditionFailed { .. } => "the condition failed".to_owned(),
            other => format!("{other:?}"),
        },
        Method::Resolve => resolved(codec::decode(body).unwrap()),
        Method::Get => found(&codec::decode(body).unwrap()),
        Method::Forward => "the outcome of what you forwarded".to_owned(),
        Method::Append => match field(item(&value, 0), "m") {
            Some(matching) => format!("synced up to entry {}", index(matching)),
            None if field(item(&value, 0), "h").is_some() => "refused: old term".to_owned(),
            None => "refused: earlier entries are missing".to_owned(),
        },
        Method::Vote if field(&value, "g") == Some(&Value::Bool(true)) => "granted".to_owned(),
        Method::Vote => "refused".to_owned(),
        Method::ReadIndex => {
            field(&value, "i").map_or_else(|| "refused".to_owned(), |it| format!("entry {}", number(it)))
        }
        Method::Witness => format!("node {} in term {}", number(item(&value, 1)), number(item(&value, 0))),
        Method::InstallSnapshot => "installed".to_owned(),
    }
}

pub(super) fn resolved(resolved: Resolved) -> String {
    match resolved {
        Resolved::Settled(settled) => reply(settled),
        Resolved::Unknowable(why) => format!("{why:?}"),
    }
}

pub(super) fn found(reply: &GetReply) -> String {
    reply
        .value
        .as_ref()
        .map_or_else(|| "no such key".to_owned(), |found| format!("value {}", text(&found.value)))
}

/// Returns a message without its metadata.
pub(super) fn body(form: Form, message: &[u8]) -> Vec<u8> {
    let start = if form.meta { codec::decode_first::<Value>(message).unwrap().1 } else { 0 };
    message[start..].to_vec()
}

fn reply(reply: WriteReply) -> String {
    match reply {
        WriteReply::Committed { revision, .. } => format!("committed at revision {revision}"),
        WriteReply::ConditionFailed { .. } => "the condition failed".to_owned(),
        WriteReply::RolledBack { .. } => "rolled back".to_owned(),
        WriteReply::Rejected { .. } => "rejected".to_owned(),
    }
}

fn operation(op: &WriteOp) -> String {
    match op {
        WriteOp::Put { key, value } => format!("put {} {}", text(key), text(value)),
        other => format!("{other:?}"),
    }
}

fn cas(transaction: &Transaction) -> String {
    match (transaction.when.as_slice(), transaction.then.as_slice()) {
        ([Condition { test: Test::Value(old), .. }], [Operation::Put { key, value, .. }]) => {
            format!("cas {} {} {}", text(key), text(old), text(value))
        }
        _ => format!("{transaction:?}"),
    }
}

fn field<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    map.as_map()?.iter().find(|(key, _)| key.as_text() == Some(name)).map(|(_, value)| value)
}

fn item(array: &Value, position: usize) -> &Value {
    &array.as_array().unwrap()[position]
}

/// Returns the index in a log position, which is term, leader and index.
fn index(position: &Value) -> i128 {
    number(item(position, 2))
}

fn number(value: &Value) -> i128 {
    value.as_integer().unwrap().into()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

/// First byte of an entry with a client's command (`raft-node/src/state/entry.rs`).
const COMMAND_OF_CLIENT: u8 = 2;
