//! One node on a real machine: gives the library its ports, files and console. It decides nothing that the simulation should see,
//! parses no flag of etcd, and calls no other command.

mod advice;
mod audit_file;
mod backups;
pub(crate) mod data_folder;
mod descriptors;
pub(crate) mod etcd_member;
#[cfg_attr(not(feature = "http"), path = "node/http/absent.rs")]
pub(crate) mod http;
#[cfg_attr(not(feature = "http"), path = "node/peer_port/absent.rs")]
pub(crate) mod peer_port;
pub(crate) mod run;
mod sources;
