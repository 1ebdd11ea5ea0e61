//! Counts of the requests, and the load of the members. They know neither connections nor routes.

pub(crate) mod grpc_counts;
mod key_counts;
mod load;
pub(crate) mod members;
pub(crate) mod traffic;
