//! A node's reports about itself: metrics, traces and its status. These types know neither the storage nor the network.

pub mod measure;
pub mod minute;
pub mod spans;
pub mod status;
pub mod timings;
