//! Parts that the programs of this package share: a client of gRPC, server processes, their command lines, and their use of
//! resources. Two files are those of the comparison of RPC systems.

#[path = "../../../../rpc-core/benches/peers/src/circumstances.rs"]
pub mod circumstances;
pub mod connection;
pub mod launcher;
#[path = "../../../../rpc-core/benches/peers/src/median.rs"]
pub mod median;
pub mod message;
pub mod processes;
pub mod servers;
pub mod usage;
