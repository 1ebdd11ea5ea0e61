//! CBOR of the user's types.
//!
//! Nothing enters the log or the state unless the program that writes it can also read it. So if a node cannot read
//! something, its program differs from that one. It then stops, because going on would give it another state.

use std::io;

use bytes::Bytes;
use rpc_core::rpc::codec::{self, CodecError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::machine::Rollback;

/// Beginning of each command: the tag of self-described CBOR. Other bytes have not passed [`encode_command`].
const COMMAND_MARK: &[u8] = &[0xd9, 0xd9, 0xf7];

pub(super) fn encode_command<T: Serialize + DeserializeOwned>(command: &T) -> Result<Bytes, CodecError> {
    encode_readable(COMMAND_MARK, command)
}

pub(super) fn decode_command<T: DeserializeOwned>(body: &[u8]) -> io::Result<T> {
    let item = body.strip_prefix(COMMAND_MARK).ok_or(Rollback::Invalid("the bytes are no command"))?;
    decode("a command", item)
}

/// Encodes what `apply` has made. `failure` is the reason for the rollback if that cannot be read back.
pub(super) fn encode_result<T: Serialize + DeserializeOwned>(
    value: &T,
    failure: &'static str,
) -> io::Result<Bytes> {
    encode_readable(&[], value).map_err(|error| {
        // The reason is replicated, so it must not have the words of a library.
        tracing::error!(%error, "{failure}");
        Rollback::Invalid(failure).into()
    })
}

pub(super) fn decode<T: DeserializeOwned>(what: &str, item: &[u8]) -> io::Result<T> {
    codec::decode(item).map_err(|error| {
        let advice = format!("this program cannot read {what} that another version has written: {error}");
        io::Error::new(io::ErrorKind::Unsupported, advice)
    })
}

fn encode_readable<T: Serialize + DeserializeOwned>(mark: &[u8], value: &T) -> Result<Bytes, CodecError> {
    let mut bytes = mark.to_vec();
    codec::encode_onto(value, &mut bytes)?;
    codec::decode::<T>(&bytes[mark.len()..])?;
    Ok(bytes.into())
}
