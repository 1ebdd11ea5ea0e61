//! Rules that this crate adds to openraft's, without I/O: the life of a node, nodes with old data,
//! the lease of a leader, the age of the state, and the cluster clock.

pub(crate) mod acks;
pub(crate) mod clock;
pub(crate) mod decision;
pub(crate) mod freshness;
pub(crate) mod introduction;
pub(crate) mod lease;
pub(crate) mod old_copy;
pub(crate) mod witness;
