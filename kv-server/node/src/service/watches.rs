//! Changes of keys for the clients that wait for them, on both ports. Nothing here writes.

mod history;
pub(crate) mod subscriptions;
pub(crate) mod wait_sets;
pub(crate) mod watch;
pub(crate) mod watch_budget;
