//! Reads a data folder of etcd for its takeover (docs/guides/from-etcd.md). `kv_server_cluster::data_dir` decides whether that happens.
//!
//! Each member imports its own `member/` as a restore, and leaves those files as they are. The decision about a node's
//! life then lets one of them serve, and the others join it.

mod import;
pub(crate) mod source;
