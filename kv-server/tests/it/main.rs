//! Tests of the server from outside: in a simulated world, and as processes on loopback.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

#[cfg(feature = "http")]
mod as_etcd;
#[cfg(feature = "http")]
mod audit;
mod audit_log;
mod backup_commands;
mod backups;
mod bulk;
mod compaction;
mod copies;
mod dev;
mod dev_fixture;
mod embedding;
#[cfg(feature = "http")]
mod flows;
mod follow;
mod history;
mod http;
#[cfg(feature = "http")]
mod http_users;
mod increments;
#[cfg(feature = "http")]
mod init;
mod key_change;
mod last_minute;
mod library;
#[cfg(feature = "http")]
mod load;
mod logins;
mod lost_history;
#[cfg(feature = "http")]
mod members;
#[cfg(feature = "http")]
mod members_only;
mod method_classes;
#[cfg(feature = "http")]
mod metrics;
mod middleboxes;
mod operations;
mod peer_port;
mod port;
mod quiet_history;
mod readiness;
mod releases;
mod run;
mod scenarios;
mod simulation;
mod size;
mod snapshots;
mod space;
mod state;
#[cfg(all(target_os = "linux", not(kv_portable)))]
mod strace;
mod subscriptions;
#[path = "../support/mod.rs"]
mod support;
mod ttl;
mod txn;
mod user_keys;
mod users;
mod waiting;
mod watches;
#[cfg(feature = "http")]
mod wire;
