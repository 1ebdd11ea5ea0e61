//! RPC over UDP whose every call ends in an honest outcome.
//!
//! # Quick start
//! A trait becomes a client and a service through [`service`]. A [`peer::Peer`] is a socket for both:
//!
//! ```
//! use std::sync::Arc;
//!
//! use rpc_core::peer::Peer;
//! use rpc_core::rpc::{CallError, Ctx, CallOutcome};
//! use rpc_core::security::Security;
//!
//! /// Arithmetic, to be called from afar.
//! #[rpc_core::service]
//! pub trait Calc {
//!     /// Divides, rounding towards zero.
//!     async fn divide(&self, ctx: Ctx, a: u64, b: u64) -> Result<u64, CalcError>;
//! }
//!
//! /// A method's own error travels typed.
//! #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
//! pub enum CalcError {
//!     DivideByZero,
//! }
//! # impl std::fmt::Display for CalcError {
//! #     fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
//! #         f.write_str("division by zero")
//! #     }
//! # }
//!
//! struct Calculator;
//!
//! impl Calc for Calculator {
//!     async fn divide(&self, _: Ctx, a: u64, b: u64) -> Result<u64, CalcError> {
//!         a.checked_div(b).ok_or(CalcError::DivideByZero)
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let services = calc_services(Arc::new(Calculator));
//! let server = Peer::bind("127.0.0.1:0", Security::insecure(), services).await?;
//!
//! let calc = CalcClient::new(Peer::connect(server.local_addr(), Security::insecure()).await?);
//! assert_eq!(calc.divide(7, 2).await?, 3);
//!
//! let error = calc.divide(7, 0).await.unwrap_err();
//! assert_eq!(error, CallError::Method(CalcError::DivideByZero));
//! assert_eq!(error.outcome(), CallOutcome::Executed); // the other two: not executed, unknown
//! # Ok(())
//! # }
//! ```
//!
//! # Layers
//! This crate re-exports five others, each of which knows only the ones before it:
//!
//! - `rpc-core-runtime`: [`runtime`] (time, tasks, randomness), [`driver`] (UDP sockets, link faults), and
//!   [`sim`], a simulated world in which one seed gives one trace;
//! - `rpc-core-transport`, without I/O: [`security`] -> [`wire`] (packets, frames) -> [`conn`] (one
//!   connection: acknowledgements, loss recovery, congestion, messages) -> [`endpoint`] (demultiplexing,
//!   setup, limits);
//! - `rpc-core-messages`: bodies in CBOR, schemas, errors, metadata;
//! - `rpc-core-calls`: [`rpc`] (calls, deadlines, services) -> [`peer`] (the interface for users);
//! - `rpc-core-extras`: [`gather`] (one call to many peers), [`gossip`] (the set of known endpoints, a
//!   [`crdt`]), [`blocking`] (programs without async). They are behind features of the same names, which are
//!   enabled by default.
//!
//! Nothing in them knows Raft or keys.

#[doc(inline)]
pub use rpc_core_calls::{peer, rpc};
#[cfg(feature = "blocking")]
#[doc(inline)]
pub use rpc_core_extras::blocking;
#[cfg(feature = "gather")]
#[doc(inline)]
pub use rpc_core_extras::gather;
#[cfg(feature = "gossip")]
#[doc(inline)]
pub use rpc_core_extras::{crdt, gossip};
pub use rpc_core_macros::service;
#[doc(inline)]
pub use rpc_core_runtime::{random, sim};
#[doc(inline)]
pub use rpc_core_transport::{conn, endpoint, plant, security, wire};

/// Sockets, clocks and keys on disk: the only module that uses the operating system.
pub mod driver {
    #[doc(inline)]
    pub use rpc_core_extras::{key_file, parser_error, shell, text_file};
    #[doc(hidden)]
    pub use rpc_core_runtime::driver::Probe;
    #[doc(inline)]
    pub use rpc_core_runtime::driver::{
        DatagramSocket, can_reach, canonical, fault, names, system, udp, usage,
    };
}

/// Time, randomness and tasks for everything above the drivers.
pub mod runtime {
    #[doc(inline)]
    pub use rpc_core_runtime::{
        Abort, Aborted, Backend, BootTime, BoxFuture, Elapsed, Entered, Instant, Runtime, Task, panic_message,
    };
}

/// The example of the README is a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
