//! Helpers that the targets `it` and `slow` share.

#![allow(dead_code, reason = "each target uses a part")]

#[cfg(feature = "http")]
pub(crate) mod as_etcd;
pub(crate) mod backups;
pub(crate) mod bulk;
pub(crate) mod cluster;
pub(crate) mod dev;
pub(crate) mod follow;
pub(crate) mod http;
#[cfg(feature = "http")]
pub(crate) mod http_users;
pub(crate) mod last_minute;
pub(crate) mod library;
#[cfg(feature = "http")]
pub(crate) mod load;
#[cfg(feature = "http")]
pub(crate) mod metrics;
pub(crate) mod operations;
pub(crate) mod poll;
pub(crate) mod port;
pub(crate) mod process;
pub(crate) mod readiness;
pub(crate) mod releases;
pub(crate) mod simulation;
pub(crate) mod size;
pub(crate) mod space;
pub(crate) mod state;
pub(crate) mod txn;
pub(crate) mod users;
pub(crate) mod waiting;
pub(crate) mod watches;
#[cfg(feature = "http")]
pub(crate) mod wire;
