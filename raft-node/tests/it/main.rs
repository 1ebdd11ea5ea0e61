//! Tests of whole nodes in a simulated world: real consensus and storage code, with simulated disks, clocks
//! and links.

mod agreement;
mod determinism;
mod distance;
mod election;
mod failure;
mod formation;
mod full_disks;
mod host;
mod leases;
mod levels;
mod members;
mod moves;
mod offline;
mod old_copies;
mod reads;
mod real;
mod replacement;
mod roster;
mod sessions;
mod slow_disks;
mod snapshots;
mod spare;
#[path = "../support/mod.rs"]
mod support;
mod typed;
mod typed_versions;
mod witnesses;
