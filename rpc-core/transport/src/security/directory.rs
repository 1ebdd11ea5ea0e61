//! Peers that each have a key of their own (rpc-core/PROTOCOL.md, section 3.10).
//!
//! Such a peer hands its key to those whom it trusts, and opens each connection with the key of the other side. How the
//! keys travel is up to the program.

use std::net::SocketAddr;

use super::SharedKey;

/// Source of the keys of other peers. It is asked on the task that drives the socket, so it must not block.
pub trait Directory: Send + Sync {
    /// Returns the protection of a connection to `remote`.
    fn route(&self, remote: SocketAddr) -> Route;

    /// Returns the keys that this side has handed out. Peers may connect with them, beside its shared keys.
    fn handed_out(&self) -> Vec<SharedKey>;

    /// Returns a number that grows whenever a route or those keys change. Connections that lose their key are then closed.
    fn version(&self) -> u64;

    /// Returns whether peers may connect without encryption.
    fn accepts_plain(&self) -> bool;
}

/// Protection of a connection that this side opens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// The shared keys of this side, which the other one may have too.
    Shared,
    /// The key that the other side has handed out.
    Key(SharedKey),
    /// No encryption.
    Plain,
}
