//! Fault tests of the key-value store: they end with a verdict on the observed history.
//!
//! A [`plan`] of faults is drawn from a seed. The [`runner`] applies it to a [`cluster`] while the
//! [`workload`] runs. [`history`] records the clients' operations, one per line, and [`checker`] judges them.
//! Neither depends on the store: the checkers accept any history in a format that [`history`] reads.

pub mod checker;
pub mod chronicle;
pub mod cluster;
pub mod invariants;
pub mod mounts;
mod operator;
pub mod plan;
#[cfg(feature = "power")]
pub mod power;
pub mod report;
mod rot;
pub mod runner;
pub mod simulation;
pub mod switch;
pub mod workload;

pub use jepsen_sim::history;

#[doc(hidden)]
pub use self::operator::search;
