//! Hooks with which a program tells the port what a client cannot ask its node.

use std::net::SocketAddr;
use std::sync::Arc;

use kv_client::Token;
use kv_client::api::{Caller, KvError, ReadReply, ReadRequest};
use rpc_core::runtime::BoxFuture;

/// Returns the metrics of the node in the text format of OpenMetrics, without the mark at its end.
#[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
pub type Metrics = Arc<dyn Fn() -> String + Send + Sync>;

/// Returns the size of the node's data on its disk in bytes.
#[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
pub type DataSize = Arc<dyn Fn() -> Option<u64> + Send + Sync>;

/// Returns whether ids of events may name the cluster.
#[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
pub type EventClusters = Arc<dyn Fn() -> bool + Send + Sync>;

/// Reads a page of keys at the node of the port. Returns `None` if another node should be asked.
#[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
pub type LocalRead = Arc<dyn Fn(ReadRequest) -> Option<BoxFuture<Result<ReadReply, KvError>>> + Send + Sync>;

/// Compactions, for clients of etcd: requests for the revisions before are refused from then on.
#[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
pub trait Compactions: Send + Sync {
    /// Compacts the revisions before `revision`.
    fn compact(&self, revision: u64) -> BoxFuture<Result<(), KvError>>;

    /// Returns the revision of the last compaction, as far as the node knows; 0 if there was none.
    fn last(&self) -> u64;
}

/// Users of the store. The port names the client of each request to the store, which decides what it may do.
#[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
pub trait Users: Send + Sync {
    /// Returns whether requests need a user.
    fn are_required(&self) -> bool;

    /// Returns the user to whom a token was given. Fails with [`KvError::Denied`] if the token is not valid.
    fn of_token(&self, token: String) -> BoxFuture<Result<String, KvError>>;

    /// Checks that a client may make requests of operators that the port serves itself.
    fn check_operator(&self, caller: Caller) -> BoxFuture<Result<(), KvError>>;

    /// Reads a page of keys for a client at the node of the port. Returns `None` if another node should be asked.
    fn read(&self, caller: Caller, request: ReadRequest) -> Option<BoxFuture<Result<ReadReply, KvError>>>;

    /// Returns the token of a write of unknown outcome as its client gets it.
    fn write_token(&self, caller: &Caller, token: &Token) -> String;

    /// Returns the token in the output of [`Users::write_token`].
    ///
    /// # Errors
    /// [`KvError::Denied`] if it is none, or if the write belongs to another client.
    fn own_write(&self, caller: &Caller, text: &str) -> Result<Token, KvError>;

    /// Returns whether the node has an audit log. The port then tells the store the addresses of its clients.
    fn are_audited(&self) -> bool;

    /// Adds a request to the audit log that the port itself has refused. `caller` is as far as it is known.
    fn audit_refused(&self, client: (&Caller, SocketAddr), request: String, reason: String) -> BoxFuture<()>;
}
