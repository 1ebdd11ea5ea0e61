//! Messages in the body of a request, one after the other, which may arrive while the answer is being sent.

use std::marker::PhantomData;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use rpc_core::runtime::Runtime;
use tokio::sync::mpsc;

use super::boundary::ObjectEnd;
use super::encoding::Encoding;
use super::exchange::{Boundary, Request};
use super::fault::Fault;
use super::grpc;
use crate::memory::budget::{Account, Charge, Share};
use crate::memory::limits::{BODY_TIME_MAX, MESSAGE_SIZE_MAX};
use crate::request::body::{Unread, Upload};

/// Message that is not decoded yet, or the error that ends the stream. It is boxed because a channel
/// allocates room for many at once.
type Delivery = Box<Result<(Bytes, Charge), Fault>>;

/// Messages of type `T` in a body. A task receives them, because the body must be read while its request is
/// busy.
pub(crate) struct Inbox<T> {
    encoding: Encoding,
    /// `None` once there are no more messages.
    deliveries: Option<mpsc::Receiver<Delivery>>,
    account: Arc<Account>,
    message: PhantomData<fn() -> T>,
}

impl<T: Request> Inbox<T> {
    pub(crate) fn new(encoding: Encoding, upload: Box<Upload>, account: Arc<Account>) -> Self {
        let (sender, deliveries) = mpsc::channel(1);
        let runtime = upload.budget().runtime().clone();
        runtime.spawn("http inbox", deliver(encoding, upload, sender));
        Self { encoding, deliveries: Some(deliveries), account, message: PhantomData }
    }

    /// Returns whether there are no more messages.
    pub(crate) fn is_closed(&self) -> bool {
        self.deliveries.is_none()
    }

    /// Drops all further messages.
    pub(crate) fn close(&mut self) {
        self.deliveries = None;
    }

    /// Returns a charge of no bytes, for messages that the request keeps.
    pub(crate) fn empty_charge(&self) -> Charge {
        self.account.empty(Share::Connections)
    }

    /// Returns the first message. Until it has arrived, an error can still be told by the HTTP status.
    ///
    /// # Errors
    /// Fails if the body has no message. One in JSON must arrive in time; gRPC streams may begin with
    /// silence.
    pub(crate) async fn first(&mut self, runtime: &Runtime) -> Result<T, Fault> {
        let first = match self.encoding {
            Encoding::Json => runtime.timeout(BODY_TIME_MAX, self.receive()).await.ok().flatten(),
            Encoding::Grpc => self.receive().await,
        };
        let (message, mut charge) =
            first.unwrap_or_else(|| Err(Fault::invalid("the body of the request is empty")))?;
        // The request may keep its first message for ever.
        if charge.share() != Share::Guests {
            charge.move_to(Share::Connections)?;
        }
        self.account.keep(charge);
        Ok(message)
    }

    /// Returns the next message, or `None` at the end. Dropping the future loses nothing. After an error,
    /// there are no more messages.
    pub(crate) async fn next(&mut self) -> Option<Result<T, Fault>> {
        Some(self.receive().await?.map(|(message, _)| message))
    }

    async fn receive(&mut self) -> Option<Result<(T, Charge), Fault>> {
        let delivery = self.deliveries.as_mut()?.recv().await;
        let decode = |(bytes, charge): (Bytes, Charge)| Ok((self.encoding.parse_streamed(&bytes)?, charge));
        let received = delivery.map(|delivery| (*delivery).and_then(decode));
        if !matches!(received, Some(Ok(_))) {
            self.deliveries = None;
        }
        received
    }
}

/// Sends the messages of a body to its inbox, until one of the two ends.
async fn deliver(encoding: Encoding, mut upload: Box<Upload>, inbox: mpsc::Sender<Delivery>) {
    loop {
        let place = tokio::select! {
            biased;
            place = inbox.reserve() => place,
            // Boxed because it is large, and each open stream would have that memory.
            () = async { Box::pin(upload.back_up()).await } => inbox.reserve().await,
        };
        let Ok(place) = place else { return };
        let message = tokio::select! {
            biased;
            message = next_message(encoding, &mut upload) => message,
            () = inbox.closed() => return,
        };
        let Some(message) = message.transpose() else { return };
        let has_failed = message.is_err();
        place.send(Box::new(message));
        if has_failed {
            return;
        }
    }
}

/// Returns the bytes of the next message, or `None` at the end of the body.
async fn next_message(encoding: Encoding, upload: &mut Upload) -> Result<Option<(Bytes, Charge)>, Fault> {
    let budget = upload.budget().clone();
    let mut stalled = pin!(budget.stalled(upload.share()));
    let mut end = ObjectEnd::default();
    loop {
        let arrived = upload.arrived()?;
        let size = arrived.len();
        match boundary(encoding, arrived, &mut end, upload.has_ended())? {
            Boundary::Message(size) => return Ok(Some(upload.split_off(size, MESSAGE_SIZE_MAX)?)),
            Boundary::Space(size) => upload.consume(size),
            Boundary::Incomplete if upload.has_ended() => return Ok(None),
            Boundary::Incomplete => tokio::select! {
                biased;
                () = upload.read_until(size + 1) => {}
                // A stream may be silent for ever between two messages.
                () = &mut stalled, if size > 0 => return Err(Unread::Stalled.into()),
            },
        }
    }
}

/// Finds the end of the message at the start of `bytes`. `end` belongs to that message, and `is_last` says
/// that no more bytes will follow.
pub(crate) fn boundary(
    encoding: Encoding,
    bytes: &[u8],
    end: &mut ObjectEnd,
    is_last: bool,
) -> Result<Boundary, Fault> {
    if encoding == Encoding::Grpc {
        return grpc::boundary(bytes, is_last);
    }
    let bad = |why: &str| Err(Fault::invalid(format!("the message in the request cannot be read: {why}")));
    match bytes.first() {
        None => return Ok(Boundary::Incomplete),
        Some(b'{') => {}
        Some(byte) if byte.is_ascii_whitespace() => {
            return Ok(Boundary::Space(bytes.len() - bytes.trim_ascii_start().len()));
        }
        Some(_) => return bad("it is not a JSON object"),
    }
    match end.find(bytes) {
        found if found.unwrap_or(bytes.len()) > MESSAGE_SIZE_MAX => {
            bad(&format!("it is larger than {MESSAGE_SIZE_MAX} bytes"))
        }
        Some(size) => Ok(Boundary::Message(size)),
        // The parser says what is missing.
        None if is_last => Ok(Boundary::Message(bytes.len())),
        None => Ok(Boundary::Incomplete),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_in_json_end_with_their_objects() {
        let large = format!("{{{}}}", " ".repeat(MESSAGE_SIZE_MAX));
        for (text, is_last, expected) in [
            (" \n{\"ID\":1}", false, Some(Boundary::Space(2))),
            ("{\"ID\":1}{\"ID\":2}", false, Some(Boundary::Message(8))),
            ("{\"ID\"", false, Some(Boundary::Incomplete)),
            ("{\"ID\"", true, Some(Boundary::Message(5))),
            ("", true, Some(Boundary::Incomplete)),
            ("[1]", false, None),
            ("5", false, None),
            (&large, false, None),
        ] {
            let found = boundary(Encoding::Json, text.as_bytes(), &mut ObjectEnd::default(), is_last);
            assert_eq!(found.ok(), expected, "{text:.20}");
        }
    }
}
