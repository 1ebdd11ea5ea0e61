//! Encoding of datagrams: varints, packet headers, frames, and the protection of packets. This module knows
//! nothing of connections.
//!
//! All integers are big-endian. One datagram contains one packet.

pub mod close;
pub mod status;

// Hidden modules are for the other crates of rpc-core and for tests of the formats, not for programs.
#[doc(hidden)]
pub mod frame;
#[doc(hidden)]
pub mod packet;
#[doc(hidden)]
pub mod probe;
#[doc(hidden)]
pub mod seal;
#[doc(hidden)]
pub mod setup;
#[doc(hidden)]
pub mod varint;

pub use rpc_core_runtime::driver::Ecn;

/// Size of a setup datagram, in bytes of UDP payload. Every path must support it. It also limits the
/// amplification of a setup packet with a forged source address.
pub const SETUP_DATAGRAM_SIZE: usize = 1_200;

/// Protocol version implemented by this module.
pub const VERSION: u32 = 1;

/// Priority of traffic on one connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Highest priority: heartbeats, votes.
    Control,
    /// Ordinary calls.
    #[default]
    Normal,
    /// Lowest priority: snapshots, transfers.
    Bulk,
}

/// Format of a message body. It is sent in two bits of the frame's flags, and used only by the layers above
/// the connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Form {
    /// The body starts with one CBOR map of metadata, at most 1 KiB long.
    pub meta: bool,
    /// The data after the metadata is `size v` and one LZ4 block that decompresses to this size.
    pub compressed: bool,
}

/// Packet or frame that cannot be parsed, with a description for logs and CLOSE frames.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed(pub &'static str);
