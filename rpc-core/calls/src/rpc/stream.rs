//! Streams: ordered items from one peer to another, with flow control by credits.
//!
//! [`channel`] creates the two ends: a [`Sink`] that accepts items and a [`Source`] that returns them. Either
//! end can be passed to a peer, as an argument or a result of a call. The other end remains, and the items
//! are then sent over the connection:
//!
//! ```
//! # use bytes::Bytes;
//! # use rpc_core::rpc::{Ctx, Never, Sink, Source};
//! #[rpc_core::service]
//! trait Store {
//!     /// The server pushes what happens below `prefix`.
//!     async fn watch(&self, ctx: Ctx, prefix: String, events: Sink<String>) -> Result<(), Never>;
//!     /// The client pushes lines, the answer says how many there were.
//!     async fn import(&self, ctx: Ctx, lines: Source<Bytes>) -> Result<u64, Never>;
//!     /// A stream as a result.
//!     async fn list(&self, ctx: Ctx) -> Result<Source<String>, Never>;
//! }
//! ```
//! # Credits
//! The producer may be ahead of the consumer by a [`Window`] of items and bytes. Beyond it, [`Sink::send`]
//! waits. This limits the memory of both sides. Items that wait are sent together, so many small ones share a
//! datagram, and up to a whole window shares one message.
//!
//! # How a stream ends
//! A stream ends exactly once at the consumer: with `None` after [`Sink::finish`], or with one error after
//! all items that were sent before it. The error is the one given to [`Sink::fail`], ABORTED if the sink was
//! dropped, CONNECTION_LOST, or the error of the call that carried the end. Dropping a source notifies the
//! producer at once, and its next [`Sink::send`] fails. The result of the method that received the sink can
//! serve as the final value of the stream.
//!
//! On the wire a stream is a sequence of ordinary calls of reserved methods (rpc-core/PROTOCOL.md, section 10.2).

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

mod inlet;
mod outlet;

pub(crate) use self::inlet::{Inlet, Word, stopped};
pub(crate) use self::outlet::{Outlet, Push};

use super::codec;
use super::error::{CallOutcome, Code, RpcError};
use super::handle::{self, Carrier, HandleId};
pub use super::window::Window;

/// Creates the two ends of a stream of `T` with the given window. Values outside of the allowed range are set
/// to the nearest limit.
pub fn channel<T>(window: Window) -> (Sink<T>, Source<T>) {
    let (outlet, inlet) = inlet::pair(window.clamped());
    (Sink { outlet, item: PhantomData }, Source::new(inlet))
}

/// Producing end of a stream.
pub struct Sink<T> {
    outlet: Arc<Outlet>,
    item: PhantomData<fn(T)>,
}

impl<T: Serialize> Sink<T> {
    /// Adds an item, and waits for credit if necessary. Items are sent in the background: `Ok` does not mean
    /// that the item arrived.
    ///
    /// # Errors
    /// CANCELLED if the consumer no longer exists; the error that ended the stream if it has ended; TOO_LARGE
    /// if the item is longer than half the window, which does not end the stream; BAD_REQUEST if it cannot be
    /// encoded.
    pub async fn send(&self, item: &T) -> Result<(), RpcError> {
        let item = codec::encode(item)
            .map_err(|error| RpcError::not_executed(Code::BadRequest, format!("item: {error}")))?;
        self.outlet.send(&item).await
    }
}

impl<T> Sink<T> {
    /// Ends the stream, and waits until the peer has received everything.
    ///
    /// # Errors
    /// Fails if the peer did not receive everything: the consumer no longer exists, or the stream had already
    /// ended.
    pub async fn finish(self) -> Result<(), RpcError> {
        self.outlet.end(None);
        self.outlet.over().await
    }

    /// Ends the stream with an error, which the consumer receives after all items. Does not wait.
    pub fn fail(self, error: RpcError) {
        self.outlet.end(Some(error));
    }

    /// Completes when items are no longer needed: the consumer no longer exists, or the connection was lost.
    pub async fn stopped(&self) -> RpcError {
        match self.outlet.over().await {
            Err(error) => error,
            Ok(()) => RpcError::new(Code::Cancelled, CallOutcome::Executed, "the stream was finished"),
        }
    }
}

impl<T> Drop for Sink<T> {
    fn drop(&mut self) {
        self.outlet.end(Some(RpcError::new(
            Code::Aborted,
            CallOutcome::Unknown,
            "the producer was dropped before the end of the stream",
        )));
    }
}

impl<T> fmt::Debug for Sink<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sink")
    }
}

impl<T> Serialize for Sink<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::Error;
        let inlet = self.outlet.travel().map_err(S::Error::custom)?;
        handle::encode(serializer, inlet)
    }
}

impl<'de, T> Deserialize<'de> for Sink<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        use serde::de::Error;
        let read = handle::decode(deserializer, handle::SINK)?;
        let outlet = match read.bound {
            Some((carrier, id)) => {
                Outlet::import(&carrier, id, read.window.clamped()).map_err(D::Error::custom)?
            }
            None => Outlet::nowhere(),
        };
        Ok(Self { outlet, item: PhantomData })
    }
}

/// Consuming end of a stream. Dropping it stops the producer.
pub struct Source<T> {
    inlet: Arc<Inlet>,
    /// Items that were taken from the inlet together.
    items: Bytes,
    ended: bool,
    item: PhantomData<fn() -> T>,
}

impl<T> Source<T> {
    fn new(inlet: Arc<Inlet>) -> Self {
        Self { inlet, items: Bytes::new(), ended: false, item: PhantomData }
    }
}

impl<T: DeserializeOwned> Source<T> {
    /// Returns the next item; `None` after the last one. An error ends the stream.
    pub async fn next(&mut self) -> Option<Result<T, RpcError>> {
        std::future::poll_fn(|cx| self.poll_item(cx)).await
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<T, RpcError>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        if self.items.is_empty() {
            match std::task::ready!(self.inlet.poll_take(cx)) {
                Some(Ok(items)) => self.items = items,
                ended => {
                    self.ended = true;
                    return Poll::Ready(ended.and_then(Result::err).map(Err));
                }
            }
        }
        match codec::decode_first::<T>(&self.items) {
            Ok((item, size)) => {
                self.items.advance(size);
                self.inlet.consumed(size as u64);
                Poll::Ready(Some(Ok(item)))
            }
            Err(error) => {
                self.ended = true;
                self.inlet.stop();
                Poll::Ready(Some(Err(RpcError::new(
                    Code::Codec,
                    CallOutcome::Unknown,
                    format!("cannot read an item of the stream: {error}"),
                ))))
            }
        }
    }
}

impl<T: DeserializeOwned> futures_util::Stream for Source<T> {
    type Item = Result<T, RpcError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_item(cx)
    }
}

impl<T> Drop for Source<T> {
    fn drop(&mut self) {
        self.inlet.stop();
    }
}

impl<T> fmt::Debug for Source<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Source")
    }
}

impl<T> Serialize for Source<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::Error;
        let outlet = self.inlet.travel().map_err(S::Error::custom)?;
        handle::encode(serializer, outlet)
    }
}

impl<'de, T> Deserialize<'de> for Source<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        use serde::de::Error;
        let read = handle::decode(deserializer, handle::SOURCE)?;
        let inlet = match read.bound {
            Some((carrier, id)) => {
                Inlet::import(&carrier, id, read.window.clamped()).map_err(D::Error::custom)?
            }
            None => Inlet::nowhere(),
        };
        Ok(Self::new(inlet))
    }
}

/// Location of the other end of a stream.
enum Other<T> {
    /// On this side.
    Here(Weak<T>),
    /// In the body of a call.
    Travelling,
    /// At a peer.
    There(Carrier, HandleId),
    /// Unreachable: this end itself was passed on, or the stream has ended.
    Gone,
}

impl<T> Other<T> {
    /// Binds an end that is being passed to its new connection. Returns false if it is elsewhere.
    fn attach(&mut self, carrier: &Carrier, id: HandleId) -> bool {
        let free = matches!(self, Self::Travelling);
        if free {
            *self = Self::There(carrier.clone(), id);
        }
        free
    }
}

/// Returns the error of an end whose counterpart never arrived.
fn stranded() -> RpcError {
    let what = "the call that carried the other end of the stream did not succeed";
    RpcError::new(Code::Aborted, CallOutcome::Unknown, what)
}

/// Returns the error of an end without a counterpart.
fn nowhere() -> RpcError {
    RpcError::not_executed(Code::BadRequest, "an end of a stream that was not read from the body of a call")
}

/// Error for an end that cannot be passed to a peer.
const TRAVELLED: &str = "an end of a stream travels once, before it is used, and not on from a peer";
