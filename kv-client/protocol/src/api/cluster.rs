//! Messages of operators about nodes, members, backups and following. They have no I/O.

pub(super) mod admin;
pub(super) mod faults;
pub(super) mod follow;
pub(super) mod http;
pub(super) mod keys;
pub(super) mod learners;
pub(super) mod load;
pub(super) mod past;
pub(super) mod roster;
pub(super) mod size;
pub(super) mod unreachable;
