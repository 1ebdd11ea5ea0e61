//! Requests on a stream of watches, in their order.
//!
//! A request for a watch or for progress waits until the node has caught up with the leader. The requests that arrive
//! meanwhile share the next such wait, and the changes of the other watches flow on.

use std::collections::VecDeque;
use std::future::pending;
use std::mem;

use futures_util::future::OptionFuture;
use kv_server_node::local::Subscription;
use rpc_core::runtime::BoxFuture;

use super::watcher::Watcher;
use crate::etcd::message::WatchRequest;
use crate::etcd::wire::encoding::Encoding;
use crate::etcd::wire::fault::{Code, Fault};
use crate::etcd::wire::inbox::Inbox;
use crate::request::gateway::{Gateway, WatchPermit};

/// Parsed request.
pub(super) enum Request {
    Create(Box<Watcher>, WatchPermit),
    Cancel(i64),
    Progress,
    /// Request for a watch that cannot be created.
    Refused(Box<Fault>),
    /// Request of a later version of the protocol, which etcd ignores.
    Unknown,
}

impl Request {
    /// Parses a request, and reserves the memory of its watch.
    ///
    /// # Errors
    /// Fails if there is no memory, or if a request in JSON asks for nothing: that is a misspelled name.
    pub(super) fn of(request: WatchRequest, gateway: &Gateway, encoding: Encoding) -> Result<Self, Fault> {
        if let Some(create) = request.create_request {
            let watcher = match Watcher::try_from(create) {
                Ok(watcher) => watcher,
                Err(fault) => return Ok(Self::Refused(Box::new(fault))),
            };
            let full =
                || Fault::new(Code::ResourceExhausted, "etcdserver: too many watches; try again later");
            let permit = gateway.reserve_watch(&watcher.watch.keys).ok_or_else(full)?;
            return Ok(Self::Create(Box::new(watcher), permit));
        }
        match (request.cancel_request, request.progress_request, encoding) {
            (Some(cancel), ..) => Ok(Self::Cancel(cancel.watch_id)),
            (None, Some(_), _) => Ok(Self::Progress),
            (None, None, Encoding::Json) => Err(Fault::invalid(
                "a watch request needs create_request, cancel_request or progress_request",
            )),
            (None, None, _) => Ok(Self::Unknown),
        }
    }

    pub(super) fn needs_catching_up(&self) -> bool {
        matches!(self, Self::Create(..) | Self::Progress)
    }
}

/// Requests that are not performed yet. Those in `ready` came first, then those in `catching_up`, then `arrived`.
pub(super) struct Requests {
    inbox: Inbox<WatchRequest>,
    encoding: Encoding,
    ready: VecDeque<Request>,
    /// Wait for the node, and the requests that arrived before it began.
    catching_up: Option<(BoxFuture<bool>, Vec<Request>)>,
    arrived: Vec<Request>,
    /// Error in the body, which ends the stream after the requests before it.
    failure: Option<Box<Fault>>,
}

impl Requests {
    pub(super) fn new(inbox: Inbox<WatchRequest>, encoding: Encoding) -> Self {
        Self {
            inbox,
            encoding,
            ready: VecDeque::new(),
            catching_up: None,
            arrived: Vec::new(),
            failure: None,
        }
    }

    /// Returns whether no further request can come.
    pub(super) fn are_done(&self) -> bool {
        self.inbox.is_closed() && self.is_empty() && self.failure.is_none()
    }

    fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.catching_up.is_none() && self.arrived.is_empty()
    }

    /// Returns the next request, if it can be performed now.
    pub(super) fn take(&mut self) -> Option<Request> {
        let request = self.ready.pop_front();
        if request.is_none() {
            // An idle stream keeps no memory for them.
            self.ready = VecDeque::new();
        }
        request
    }

    /// Begins the wait for the requests that have arrived, unless one is open.
    pub(super) fn prepare(&mut self, subscription: &Subscription) {
        if self.catching_up.is_none() && self.ready.is_empty() && !self.arrived.is_empty() {
            let waits = self.arrived.iter().any(Request::needs_catching_up);
            let caught_up = if waits { subscription.catch_up() } else { Box::pin(async { true }) };
            self.catching_up = Some((caught_up, mem::take(&mut self.arrived)));
        }
    }

    /// Waits until a request has arrived, or has become ready. Dropping the future loses nothing.
    ///
    /// # Errors
    /// Fails if the body cannot be read.
    pub(super) async fn receive(&mut self, gateway: &Gateway) -> Result<(), Fault> {
        if self.is_empty()
            && let Some(fault) = self.failure.take()
        {
            return Err(*fault);
        }
        let has_room = self.arrived.len() < ARRIVED_MAX && !self.inbox.is_closed();
        let caught_up = OptionFuture::from(self.catching_up.as_mut().map(|(caught_up, _)| caught_up));
        tokio::select! {
            biased;
            // Without a leader, the state of this node is the present one.
            Some(_) = caught_up => {
                self.ready.extend(self.catching_up.take().into_iter().flat_map(|(_, requests)| requests));
            }
            message = self.inbox.next(), if has_room => match message {
                Some(Ok(message)) => {
                    let request = Request::of(message, gateway, self.encoding);
                    self.arrived.push(request.unwrap_or_else(|fault| Request::Refused(Box::new(fault))));
                }
                Some(Err(fault)) => self.failure = Some(Box::new(fault)),
                None => {}
            },
            else => pending().await,
        }
        Ok(())
    }
}

/// Maximum number of requests that share one wait. Further ones stay in the body.
const ARRIVED_MAX: usize = 128;
