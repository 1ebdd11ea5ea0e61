//! Messages and errors as gRPC or JSON. Nothing here calls the node.

pub(super) mod boundary;
pub(crate) mod convert;
pub(crate) mod encoding;
pub(super) mod exchange;
pub(crate) mod fault;
pub(crate) mod grpc;
pub(super) mod inbox;
pub(super) mod pages;
pub(super) mod parts;
