//! Requests of operators about nodes, members, alarms and following. They do not read or write the keys of clients.

pub(crate) mod admin;
pub(super) mod alarms;
mod follow;
mod http;
pub(super) mod keys;
mod learners;
mod load;
pub(super) mod removal;
mod roster;
pub(crate) mod silence;
pub(super) mod size;
