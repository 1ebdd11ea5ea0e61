//! Helpers that the targets `it` and `slow` share.

#![allow(dead_code, reason = "each target uses a part")]

pub(crate) mod cluster;
pub(crate) mod counter;
pub(crate) mod leases;
pub(crate) mod old_copies;
pub(crate) mod reads;
pub(crate) mod real;
pub(crate) mod sessions;
pub(crate) mod slow_disks;
pub(crate) mod snapshots;
pub(crate) mod spare;
pub(crate) mod typed;
