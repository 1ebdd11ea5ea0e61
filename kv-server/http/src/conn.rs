//! The bytes of one connection, below the HTTP library: their time limits, charges and batched writes. It knows no route.

pub(crate) mod authority;
mod bdp_ping;
pub(crate) mod buffered;
mod frames;
pub(crate) mod http2;
pub(crate) mod link;
pub(crate) mod meter;
pub(crate) mod order;
pub(crate) mod outbox;
pub(crate) mod pace;
pub(crate) mod stall;
