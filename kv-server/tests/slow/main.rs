//! Tests that take more than a second. The gate runs them: `cargo test --workspace --test slow`.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

#[cfg(feature = "http")]
mod as_etcd;
mod backups;
mod bulk;
mod dev;
mod file_store;
mod follow;
#[cfg(feature = "http")]
mod full_disks;
mod http;
#[cfg(feature = "http")]
mod http_users;
mod key_change;
mod last_minute;
mod library;
#[cfg(feature = "http")]
mod load;
#[cfg(feature = "http")]
mod members;
#[cfg(feature = "http")]
mod metrics;
mod old_levels;
mod operations;
mod port;
mod readiness;
mod reads;
mod run;
mod simulation;
mod size;
mod space;
mod state;
#[path = "../support/mod.rs"]
mod support;
mod txn;
mod users;
mod waiting;
mod watches;
#[cfg(feature = "http")]
mod wire;
