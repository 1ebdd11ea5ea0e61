//! Commands of operators. They know nothing of the commands for keys.

pub(super) mod admin;
pub(super) mod fault;
pub(super) mod health;
pub(super) mod key;
pub(super) mod leader;
pub(super) mod load;
pub(super) mod member;
pub(super) mod snapshot;
pub(super) mod standby;
pub(super) mod status;
pub(super) mod trace;
pub(super) mod wait;
