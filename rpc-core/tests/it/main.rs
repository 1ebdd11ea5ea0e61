//! Tests of rpc-core through its public API.

mod addresses;
mod adversary;
mod blocking;
mod docs;
mod handles;
mod interop;
mod loopback;
mod matrix;
mod notify;
mod peers;
mod reflect;
mod restores;
mod service;
mod simulated;
mod turns;
