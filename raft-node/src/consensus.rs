//! Rules that this crate adds to openraft's, without I/O: nodes with old data, the lease of a leader,
//! the age of the state, and the cluster clock.
//!
//! This crate uses exactly openraft 0.10.2, because its patch releases change interfaces and timing. Messages
//! between nodes have our own types. Votes, log ids and memberships on disk use openraft's serde form, so
//! check that form and this table before an update.
//!
//! | openraft | our addition |
//! | --- | --- |
//! | has one heartbeat in flight for each member, which is too few for a distant one | `network::raft_network` overlaps heartbeats. openraft then overestimates its lease, so `consensus::acks` counts each answer only for its own message |
//! | ignores answers from before a member's log was reverted, but does not see every conflict of overlapping heartbeats | `Acks::proves_log` rejects answers to appends and snapshots that were sent before any conflict |
//! | refuses votes for a whole lease after a restart, even if the leader is gone | `read_vote` reports the stored vote as uncommitted. `consensus::lease` keeps the promise, and ends it once the last leader says that it no longer leads |
//! | waits for the lease and an election timeout before it replaces a leader | `replace_silent_leader` starts a pre-vote right after the lease |
//! | answers a new leader's heartbeat only after earlier entries are synced | `Called::heartbeat` answers once the vote is accepted |
//! | changes its server metrics with every message from the leader | `network::roles` wakes tasks only for a new role, vote or leader |
//! | refuses to change the members before the leader has committed an entry | `Work::commit` commits a blank entry first |
//!
//! Two fields of openraft's messages are not on the wire. Without the conflict hint, a leader finds the last
//! common entry by binary search. Without the leader that authorized a transfer, a voter compares the terms
//! (`lease::is_successor`).

pub(crate) mod acks;
pub(crate) mod clock;
pub(crate) mod freshness;
pub(crate) mod lease;
pub(crate) mod old_copy;
pub(crate) mod witness;
