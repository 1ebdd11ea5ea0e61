//! Tests that take more than a second. The gate runs them: `cargo test --workspace --test slow`.

mod chaos;
mod damage;
mod election;
mod learners;
mod leases;
mod old_copies;
mod overload;
mod real;
mod sessions;
mod slow_disks;
mod snapshots;
mod spare;
#[path = "../support/mod.rs"]
mod support;
