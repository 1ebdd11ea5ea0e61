//! Messages and errors as gRPC or JSON. Nothing here calls the node.

pub(super) mod boundary;
pub(super) mod convert;
pub(super) mod encoding;
pub(super) mod exchange;
pub(super) mod fault;
pub(super) mod grpc;
pub(super) mod inbox;
pub(super) mod pages;
pub(super) mod parts;
