//! Sends one request: its session, the choice of a node, retries, and what failed attempts prove. It does not look at its content.

pub(crate) mod inner;
pub(crate) mod ledger;
pub(crate) mod retry;
mod router;
pub mod session;
