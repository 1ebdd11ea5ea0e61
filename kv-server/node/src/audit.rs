//! Audit log of a node: changes of keys and of rights that clients made through it, and requests that were denied.
//! Each event has the address of its client.

use std::borrow::Cow;
use std::net::SocketAddr;

use bytes::Bytes;
use kv_client::api::{AuthChange, KeyRange};
use rpc_core::runtime::BoxFuture;

/// Keeps the events of a node.
pub trait AuditLog: Send + Sync {
    /// Adds an event. Its client gets the answer afterwards, so a slow log slows clients down instead of losing
    /// events.
    fn write(&self, event: Event) -> BoxFuture<()>;
}

/// Event in an audit log.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Event {
    /// Wall clock of the node, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Address of the client.
    pub address: SocketAddr,
    /// User who made the request. `None` if it had none, or while authentication is off.
    pub user: Option<String>,
    /// Method, or the path of a request that the HTTP port refused.
    pub request: Cow<'static, str>,
    /// Effect of the request.
    pub effect: Effect,
}

/// Effect of a request.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Keys were changed.
    Changed {
        /// Revision of the changes. `None` if the outcome is unknown: the changes may have been made.
        revision: Option<u64>,
        /// Changes in their order.
        changes: Vec<KeyChange>,
    },
    /// A user, a role or a permission was changed.
    Rights {
        /// As in [`Effect::Changed`].
        revision: Option<u64>,
        /// Change.
        change: AuthChange,
    },
    /// The request was denied, and has no effect.
    Denied {
        /// Reason in one sentence.
        reason: String,
    },
}

/// Change of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyChange {
    /// The key was set.
    Put(Bytes),
    /// The keys were removed, if there were any.
    Delete(KeyRange),
    /// The lease was ended with its keys.
    Revoke(u64),
}
