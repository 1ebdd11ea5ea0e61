//! Bodies of requests, which are received within the memory budget.
//!
//! A small body is charged as it arrives. A large one is reserved as a whole before it is read, so that
//! bodies which arrive together cannot fill the budget with parts. Until then it waits at its client.
//!
//! With HTTP/2, a body that is not read still arrives up to its flow-control window. Such a body is therefore
//! always either being read, or paused and charged for its window ([`Upload::during`]).

use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures_util::FutureExt;
use hyper::Version;
use hyper::body::{Body, Incoming};

use super::gzip::Packed;
use crate::conn::link::{Count, Counted, Link};
use crate::memory::budget::{Account, Budget, Charge, Full, Share};
use crate::memory::limits::{BODY_TIME_MAX, BODY_WAIT, DISCARD_TIME_MAX, SMALL_BODY_SIZE_MAX, stream_window};
use crate::metrics::grpc_counts::GrpcCounts;

/// A body makes progress whenever another one of this many parts has arrived. A client that is fast enough
/// for [`BODY_TIME_MAX`] is then never stalled.
const PROGRESS_STEPS: usize = 32;
/// Number of bytes that a stream may hold for a request that does not take them, also if memory is short.
const KEPT_SIZE_MAX: usize = 4 * 1024;

/// Reason why a body was not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unread {
    TooLarge {
        size_max: usize,
    },
    TooSlow,
    /// The body made no progress while its memory was needed.
    Stalled,
    /// The budget has no room for the body.
    Busy,
    /// A compressed message cannot be decompressed.
    Damaged,
    /// The connection has ended.
    Lost,
}

impl Unread {
    /// Returns the reason in one sentence.
    pub(crate) fn message(self) -> String {
        match self {
            Self::TooLarge { size_max } => format!("the body is larger than {size_max} bytes"),
            Self::TooSlow => format!("the body did not arrive within {} s", BODY_TIME_MAX.as_secs()),
            Self::Stalled => "the body stalled while the node was short of memory".to_owned(),
            Self::Busy => Full.to_string(),
            Self::Damaged => "the compressed message is not valid gzip".to_owned(),
            Self::Lost => "the body is incomplete".to_owned(),
        }
    }
}

/// Form of a body that is read as a whole.
#[derive(Clone, Copy)]
pub(crate) struct Whole {
    /// Maximum size in bytes.
    pub(crate) size_max: usize,
    /// Prefix that announces the size, if the body is a frame of gRPC.
    pub(crate) prefix: Option<Prefix>,
}

/// Beginning of a body that announces its size.
#[derive(Clone, Copy)]
pub(crate) struct Prefix {
    pub(crate) size: usize,
    /// Returns the size of the whole body, or `None` if the prefix is not valid.
    pub(crate) body_size: fn(&[u8]) -> Option<usize>,
}

/// Body of a request, with the part of it that has arrived.
pub(crate) struct Upload {
    link: Arc<Link>,
    is_http2: bool,
    /// `None` once the body has ended or failed.
    body: Option<Incoming>,
    /// Value of the header `Content-Length`.
    content_length: Option<usize>,
    buffer: Vec<u8>,
    /// Number of bytes at the start of the buffer that were consumed.
    consumed: usize,
    /// Charge for the capacity of the buffer.
    charge: Charge,
    failure: Option<Unread>,
    /// Counter of the bytes that arrive, if this is a call of gRPC.
    grpc: Option<Arc<GrpcCounts>>,
    _counted: Counted,
}

impl Upload {
    /// Takes over the body of a request that has just begun. It is charged to `share` while it is small.
    pub(crate) fn new(
        link: Arc<Link>,
        version: Version,
        body: Incoming,
        share: Share,
        grpc: Option<Arc<GrpcCounts>>,
    ) -> Self {
        link.head_size.store(0, Relaxed);
        Self {
            is_http2: version == Version::HTTP_2,
            content_length: body.size_hint().exact().map(|size| usize::try_from(size).unwrap_or(usize::MAX)),
            body: (!body.is_end_stream()).then_some(body),
            buffer: Vec::new(),
            consumed: 0,
            charge: link.empty(share),
            failure: None,
            grpc,
            _counted: link.uploads.enter(),
            link,
        }
    }

    /// Returns a body that has arrived before. Its bytes are charged already.
    pub(crate) fn repeated(link: Arc<Link>, buffer: Vec<u8>) -> Self {
        Self {
            is_http2: false,
            content_length: None,
            body: None,
            buffer,
            consumed: 0,
            charge: link.empty(Share::Requests),
            failure: None,
            grpc: None,
            _counted: Count::default().enter(),
            link,
        }
    }

    pub(crate) fn budget(&self) -> &Budget {
        &self.link.budget
    }

    /// Returns the share to which the body is charged.
    pub(crate) fn share(&self) -> Share {
        self.charge.share()
    }

    /// Charges the body to another share from now on.
    pub(crate) fn charge_to(&mut self, share: Share) -> Result<(), Full> {
        self.charge.move_to(share)
    }

    /// Returns the bytes that have arrived and were not consumed, or the reason why the body has failed.
    pub(crate) fn arrived(&self) -> Result<&[u8], Unread> {
        self.failure.map_or_else(|| Ok(&self.buffer[self.consumed..]), Err)
    }

    /// Returns whether no more bytes will arrive.
    pub(crate) fn has_ended(&self) -> bool {
        self.body.is_none()
    }

    /// Returns whether the whole body has arrived.
    pub(crate) fn has_arrived(&self) -> bool {
        self.has_ended() && self.failure.is_none()
    }

    fn len(&self) -> usize {
        self.buffer.len() - self.consumed
    }

    /// Drops the first `size` bytes that have arrived.
    pub(crate) fn consume(&mut self, size: usize) {
        assert!(size <= self.len(), "only bytes that have arrived can be consumed");
        self.consumed += size;
        if self.len() == 0 {
            self.free();
        }
    }

    /// Takes the message in the first `size` bytes that have arrived, with a charge of its own. A compressed one is
    /// unpacked if it then has at most `size_max` bytes.
    pub(crate) fn split_off(&mut self, size: usize, size_max: usize) -> Result<(Bytes, Charge), Unread> {
        let message = &self.arrived()?[..size];
        let packed = Packed::of(message);
        let unpacked_size = packed.as_ref().map_or(size, Packed::unpacked_size);
        if packed.is_some() && unpacked_size > size_max {
            return Err(Unread::TooLarge { size_max });
        }
        let bytes = match packed {
            Some(packed) => packed.unpack().ok_or(Unread::Damaged)?,
            None => message.to_vec(),
        };
        self.consume(size);
        let charge = self.link.take(self.share(), unpacked_size).map_err(|Full| Unread::Busy)?;
        Ok((bytes.into(), charge))
    }

    /// Returns the body after [`Upload::receive`]. Its memory stays charged to `account`.
    pub(crate) fn into_bytes(mut self, account: &Account) -> Result<Bytes, Unread> {
        if let Some(failure) = self.failure {
            return Err(failure);
        }
        debug_assert!(self.has_ended() && self.consumed == 0, "the body was received as a whole");
        self.buffer.shrink_to_fit();
        self.charge.shrink_to(self.buffer.len());
        account.keep(self.charge);
        Ok(self.buffer.into())
    }

    /// Receives the whole body. [`Upload::into_bytes`] has the result.
    pub(crate) async fn receive(&mut self, whole: Whole) {
        if let Some(prefix) = whole.prefix {
            self.take_ready_frame(prefix);
        }
        let received = match self.body {
            // Boxed because it is large, and a request is moved several times.
            Some(_) => Box::pin(self.receive_rest(whole)).await,
            None => Ok(()),
        };
        match received {
            Err(unread @ Unread::TooLarge { .. }) => {
                self.discard().await;
                self.fail(unread);
            }
            Err(unread) => self.fail(unread),
            Ok(()) if self.len() > whole.size_max => self.fail(Unread::TooLarge { size_max: whole.size_max }),
            // Only a body that is longer than its prefix says has not ended. Its decoder refuses it.
            Ok(()) => self.body = None,
        }
        if whole.prefix.is_some()
            && let Some(size) = Packed::of(&self.buffer).as_ref().map(Packed::unpacked_size)
            // Boxed because it is large, and few requests need it.
            && let Err(unread) = Box::pin(self.unpack(size, whole.size_max)).await
        {
            self.fail(unread);
        }
    }

    /// Reads a frame of gRPC that has arrived in one piece, as most do. That needs none of the limits for waiting.
    fn take_ready_frame(&mut self, prefix: Prefix) {
        self.read_until(prefix.size).now_or_never();
        if (prefix.body_size)(&self.buffer) == Some(self.len()) {
            self.read_until(self.len() + 1).now_or_never();
        }
    }

    /// Replaces a compressed frame with the same one without compression, which has `size` bytes.
    async fn unpack(&mut self, size: usize, size_max: usize) -> Result<(), Unread> {
        if size > size_max {
            return Err(Unread::TooLarge { size_max });
        }
        let budget = self.budget();
        // A body that already has a part of that share must not wait for more: all of them could wait for each other.
        let charge = if size <= SMALL_BODY_SIZE_MAX {
            self.link.take(self.share(), size)
        } else if self.share() == Share::Bodies {
            self.link.take(Share::Bodies, size).or_else(|Full| self.link.take(Share::Requests, size))
        } else {
            let reserve = budget.reserve(Share::Bodies, self.link.address, size);
            budget.runtime().timeout(BODY_WAIT, reserve).await.unwrap_or(Err(Full))
        };
        let charge = charge.map_err(|Full| Unread::Busy)?;
        self.buffer = Packed::of(&self.buffer).and_then(|packed| packed.unpack()).ok_or(Unread::Damaged)?;
        self.charge = charge;
        Ok(())
    }

    async fn receive_rest(&mut self, Whole { size_max, prefix }: Whole) -> Result<(), Unread> {
        let budget = self.budget().clone();
        let runtime = budget.runtime();
        let mut deadline = runtime.now() + BODY_TIME_MAX;
        let mut announced = self.content_length;
        if let Some(prefix) = prefix {
            runtime.timeout_at(deadline, self.fill(prefix.size)).await.map_err(|_| Unread::TooSlow)??;
            announced = announced.or((prefix.body_size)(self.arrived()?));
        }
        // A client that announces the size learns at once that it is too large.
        let size = announced.unwrap_or(size_max);
        if size > size_max {
            return Err(Unread::TooLarge { size_max });
        }
        // Each `fill` asks for one byte more than is allowed, to find the end.
        if size > SMALL_BODY_SIZE_MAX {
            if announced.is_none() {
                let small = self.fill(SMALL_BODY_SIZE_MAX + 1);
                runtime.timeout_at(deadline, small).await.map_err(|_| Unread::TooSlow)??;
            }
            if self.has_ended() {
                return Ok(());
            }
            let waiting_since = runtime.now();
            self.reserve(size.max(self.len())).await?;
            deadline += runtime.now() - waiting_since;
        }
        runtime.timeout_at(deadline, self.fill(size + 1)).await.map_err(|_| Unread::TooSlow)?
    }

    /// Waits until the buffer can have `size` bytes of [`Share::Bodies`].
    async fn reserve(&mut self, size: usize) -> Result<(), Unread> {
        let budget = self.budget().clone();
        let reserve = budget.reserve(Share::Bodies, self.link.address, size);
        let reserved = tokio::select! {
            biased;
            reserved = budget.runtime().timeout(BODY_WAIT, reserve) => reserved.unwrap_or(Err(Full)),
            full = self.pause() => Err(full),
        };
        self.charge = reserved.map_err(|Full| Unread::Busy)?;
        self.buffer.reserve_exact(size - self.buffer.len());
        Ok(())
    }

    /// Reads until `size` bytes have arrived or the body has ended. Fails if it stalls while memory is short.
    async fn fill(&mut self, size: usize) -> Result<(), Unread> {
        let budget = self.budget().clone();
        let share = self.share();
        let step = size.max(SMALL_BODY_SIZE_MAX) / PROGRESS_STEPS;
        while !self.has_ended() && self.len() < size {
            let goal = size.min(self.len() + step);
            tokio::select! {
                biased;
                () = self.read_until(goal) => {}
                () = budget.stalled(share) => return Err(Unread::Stalled),
            }
        }
        self.failure.map_or(Ok(()), Err)
    }

    /// Reads until `size` bytes have arrived, or the body has ended or failed. Dropping the future loses
    /// nothing.
    pub(crate) async fn read_until(&mut self, size: usize) {
        while self.len() < size
            && let Some(body) = &mut self.body
        {
            match poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await {
                Some(Ok(frame)) => {
                    if self.append(&frame.into_data().unwrap_or_default()).is_err() {
                        self.fail(Unread::Busy);
                    }
                }
                Some(Err(_)) => self.fail(Unread::Lost),
                None => self.body = None,
            }
        }
    }

    /// Drops a body that the request has no use for.
    ///
    /// With HTTP/2, an answer before the end of the body resets the stream, and curl then reports that instead of the
    /// answer. So a body with an announced length is first read to its end. Any other may never end.
    pub(crate) async fn discard(&mut self) {
        self.free();
        if let Some(body) = self.body.take()
            && self.is_http2
            && self.content_length.is_some()
        {
            // Boxed because it is large, and few requests get here.
            Box::pin(self.skip(body)).await;
        }
    }

    /// Reads a body and keeps nothing. Gives up if that takes long, or if others need the memory of the request.
    async fn skip(&self, mut body: Incoming) {
        let budget = self.budget();
        let read = async {
            while let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
                self.count_frame(frame.data_ref().map_or(0, Bytes::len));
            }
        };
        tokio::select! {
            biased;
            () = budget.shortage(self.share()) => {}
            () = budget.shortage(Share::Connections) => {}
            _ = budget.runtime().timeout(DISCARD_TIME_MAX, read) => {}
        }
    }

    fn count_frame(&self, size: usize) {
        if let Some(grpc) = &self.grpc {
            grpc.add_received(size);
        }
        // Fails if it is 0, which it is while no body is paused.
        let _ = self.link.unread_frames.try_update(Relaxed, Relaxed, |frames| frames.checked_sub(1));
    }

    fn append(&mut self, part: &[u8]) -> Result<(), Full> {
        self.count_frame(part.len());
        if self.buffer.len() + part.len() > self.buffer.capacity() {
            self.buffer.drain(..self.consumed);
            self.consumed = 0;
            let needed = self.buffer.len() + part.len();
            // Doubling avoids a copy for each part.
            let capacity = needed.max((2 * self.buffer.len()).min(SMALL_BODY_SIZE_MAX));
            self.charge.resize(capacity.max(self.buffer.capacity()))?;
            self.buffer.reserve_exact(capacity - self.buffer.len());
        }
        self.buffer.extend_from_slice(part);
        Ok(())
    }

    /// Awaits `future`, and keeps what arrives meanwhile within the budget.
    pub(crate) async fn during<F: Future>(&mut self, future: F) -> F::Output {
        let mut future = pin!(future);
        tokio::select! {
            biased;
            output = &mut future => return output,
            // Boxed because it is large, and few requests get here.
            () = async { Box::pin(self.read_ahead()).await } => {}
        }
        future.await
    }

    /// Reads a little more of a body of HTTP/2, and then pauses it. Completes only if the body has ended or
    /// failed.
    async fn read_ahead(&mut self) {
        if self.is_http2 {
            self.read_until(SMALL_BODY_SIZE_MAX).await;
        }
        if !self.has_ended() {
            self.pause().await;
            self.fail(Unread::Busy);
        }
    }

    /// As [`Upload::during`] for a future that never completes, on a stream whose request takes no messages,
    /// perhaps because its client takes no answers. Completes only if the body has ended or failed, which it
    /// does if memory is short.
    pub(crate) async fn back_up(&mut self) {
        if !self.is_http2 {
            return pending().await;
        }
        self.read_until(KEPT_SIZE_MAX).await;
        if self.len() < KEPT_SIZE_MAX {
            return;
        }
        let budget = self.budget().clone();
        let share = self.share();
        let hold = async {
            self.read_ahead().await;
            pending().await
        };
        tokio::select! {
            biased;
            () = hold => {}
            () = budget.stalled(share) => {}
            () = budget.stalled(Share::Backlog) => {}
        }
        if self.failure.is_none() {
            self.fail(Unread::Stalled);
        }
    }

    /// Charges for what may arrive while the body is not read. Completes only if the budget has no room for
    /// that.
    fn pause(&self) -> impl Future<Output = Full> + use<> {
        let link = Arc::clone(&self.link);
        let is_http2 = self.is_http2;
        let share = if self.share() == Share::Guests { Share::Guests } else { Share::Backlog };
        async move {
            // With HTTP/1, the rest waits in the socket.
            let backlog = link.budget.limit(Share::Backlog);
            let window = if is_http2 { stream_window(backlog) } else { 0 };
            // The frames that wait are charged to the backlog too. If they find no room, the connection ends with all
            // its requests, so windows must not take the last of it.
            let for_frames = if share == Share::Backlog { (2 * window).min(backlog / 8) } else { 0 };
            let Ok(mut charge) = link.take(share, window + for_frames) else { return Full };
            charge.shrink_to(window);
            let _paused = link.paused.enter();
            pending().await
        }
    }

    /// Drops the body, and what has arrived of it.
    fn fail(&mut self, failure: Unread) {
        self.body = None;
        self.failure = Some(failure);
        self.free();
    }

    fn free(&mut self) {
        self.buffer = Vec::new();
        self.consumed = 0;
        self.charge.shrink_to(0);
    }
}
