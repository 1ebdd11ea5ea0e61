//! Commands that follow changes. They write no key.

pub(super) mod audit;
mod follow;
pub(super) mod watch;
