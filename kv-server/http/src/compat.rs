//! Port with a [`kv_client::Client`] in the place of its node, as earlier versions had it. The port of `kv-server` does not
//! use the adapter, and uses the `translation` only while its cluster is below format level 7.

#![allow(deprecated, reason = "this module implements the deprecated items")]

pub(crate) mod adapter;
pub(crate) mod hooks;
mod long_polls;
mod previous;
mod serving;
mod snapshot;
pub(crate) mod store;
pub(crate) mod translation;
mod wire;

pub use hooks::{Compactions, DataSize, EventClusters, LocalRead, Metrics, Users};
pub use serving::serve;
