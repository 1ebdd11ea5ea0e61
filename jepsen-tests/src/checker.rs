//! Checkers of what the store promises beyond linearizable keys. Those for registers come from [`jepsen_sim::checker`].

pub(crate) mod claims;
pub mod copies;
pub mod effects;
pub mod etcd;
pub mod fencing;
pub mod leasing;
pub mod loss;
pub mod past;
pub mod rights;
pub mod staleness;
pub mod watching;

pub use jepsen_sim::checker::{
    HistoryVerdict, Judgement, STEPS_MAX, Violation, judge, linearizability, model, witness,
};
