//! Number of list elements in a request, which is checked before the request is decoded. An empty operation
//! takes two bytes on the wire, and hundreds in memory. This module has no I/O.

use kv_client::api::{KvError, TXN_KEYS_MAX};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use super::fault::Fault;
use crate::memory::json_size::{JsonSize, TooDeep};
use crate::memory::limits::PARTS_MAX;

/// Maximum depth of nested transactions that is decoded. `prost` stops at 100 nested messages.
const DEPTH_MAX: usize = 48;
/// Numbers of the fields `TxnRequest.success`, `TxnRequest.failure` and `RequestOp.request_txn`.
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
const REQUEST_TXN: u32 = 4;

/// Places in which a message can have lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Lists of comparisons and operations, which may be transactions again.
    Transaction,
    /// Lists only at the top. The filters of a watch are deeper, but its messages are small.
    Flat,
}

/// Returns the number of list elements in a request in JSON.
///
/// # Errors
/// Fails if they are more than [`PARTS_MAX`].
pub(crate) fn in_json(text: &[u8], shape: Shape) -> Result<usize, Fault> {
    let size = JsonSize::of(text).map_err(|TooDeep| too_deep())?;
    check(size.elements, shape)
}

/// As [`in_json`], for protocol buffers. Fails too if the fields cannot be told apart.
pub(crate) fn in_protobuf(message: &[u8], shape: Shape) -> Result<usize, Fault> {
    let mut count = 0;
    match shape {
        Shape::Transaction => {
            count_transaction(message, 0, &mut count)?;
            check(count, shape)
        }
        Shape::Flat => {
            let mut rest = message;
            while next_field(&mut rest)?.is_some() {
                count += 1;
            }
            // Without the description, any field may be an element. The first ones are taken to be none.
            Ok(check(count, shape)?.saturating_sub(TXN_KEYS_MAX))
        }
    }
}

fn count_transaction(mut transaction: &[u8], depth: usize, count: &mut usize) -> Result<(), Fault> {
    if depth > DEPTH_MAX {
        return Err(too_deep());
    }
    while let Some((number, mut operation)) = next_field(&mut transaction)? {
        *count += 1;
        if !matches!(number, SUCCESS | FAILURE) {
            continue;
        }
        while let Some((number, nested)) = next_field(&mut operation)? {
            if number == REQUEST_TXN {
                count_transaction(nested, depth + 1, count)?;
            }
        }
    }
    Ok(())
}

/// Takes the next field that has a length from a message, and returns its number and its content.
fn next_field<'a>(message: &mut &'a [u8]) -> Result<Option<(u32, &'a [u8])>, Fault> {
    while !message.is_empty() {
        let (number, kind) = decode_key(message).map_err(Fault::undecodable)?;
        if kind != WireType::LengthDelimited {
            skip_field(kind, number, message, DecodeContext::default()).map_err(Fault::undecodable)?;
            continue;
        }
        let size = decode_varint(message).map_err(Fault::undecodable)?;
        let split = usize::try_from(size).ok().and_then(|size| message.split_at_checked(size));
        let (content, rest) =
            split.ok_or_else(|| Fault::undecodable("a field is longer than its message"))?;
        *message = rest;
        return Ok(Some((number, content)));
    }
    Ok(None)
}

fn check(count: usize, shape: Shape) -> Result<usize, Fault> {
    match shape {
        _ if count <= PARTS_MAX => Ok(count),
        Shape::Transaction => {
            Err(KvError::TooManyKeys { count: count as u64, max: TXN_KEYS_MAX as u64 }.into())
        }
        Shape::Flat => {
            Err(Fault::too_large(format!("its lists have {count} elements, and may have {PARTS_MAX}")))
        }
    }
}

fn too_deep() -> Fault {
    Fault::invalid("etcdserver: the request is nested too deeply")
}
