//! Messages of requests and answers, in whatever encoding.

use std::pin::Pin;

use futures_util::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::fault::Fault;

/// Message of a request.
pub(crate) trait Request: DeserializeOwned + prost::Message + Default {}
impl<T: DeserializeOwned + prost::Message + Default> Request for T {}

/// Message of an answer.
pub(crate) trait Answer: Serialize + prost::Message + 'static {}
impl<T: Serialize + prost::Message + 'static> Answer for T {}

/// Answers that are sent one by one.
pub(crate) type Answers<A> = Pin<Box<dyn Stream<Item = Result<A, Fault>> + Send>>;

/// Result of a look for the next message in the bytes that have arrived.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Boundary {
    /// So many bytes are a message.
    Message(usize),
    /// So many bytes are white space between messages.
    Space(usize),
    Incomplete,
}
