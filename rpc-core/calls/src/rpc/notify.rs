//! Notifications: calls that end when their method has started (rpc-core/PROTOCOL.md, section 10.3).

use bytes::Bytes;

use super::codec;
use super::path::MethodId;

/// Starts a method without returning its answer.
pub(crate) const NOTIFY: &str = "@notify";

/// Encodes the request of a notification.
pub(super) fn wrap(method: MethodId, body: &Bytes) -> Result<Bytes, codec::CodecError> {
    codec::encode(&(method.0, body))
}

/// Decodes a notification: the method and its body.
pub(super) fn parse(body: &[u8]) -> Result<(MethodId, Bytes), codec::CodecError> {
    codec::decode::<(u32, Bytes)>(body).map(|(method, body)| (MethodId(method), body))
}
