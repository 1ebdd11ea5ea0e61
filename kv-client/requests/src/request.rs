//! The way of one request: its session, the choice of a node, the attempts, and what they prove. It does not know what is asked.

pub(crate) mod inner;
pub(crate) mod ledger;
pub(crate) mod retry;
mod router;
pub(crate) mod sequences;
pub mod session;
