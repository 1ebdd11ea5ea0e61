//! State that a connection shares with its requests.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};

use kv_server_node::types::answers::Reader;
use parking_lot::Mutex;

use crate::config::Access;
use crate::memory::budget::{Budget, Charge, Full, Share};
use crate::memory::sockets::SocketCharge;

/// State of one connection.
pub(crate) struct Link {
    pub(crate) budget: Budget,
    /// Memory for the answers on this connection.
    pub(crate) reader: Reader,
    /// Memory of its socket, if that can be measured.
    pub(crate) socket: OnceLock<Arc<SocketCharge>>,
    /// Address of the client.
    pub(crate) address: SocketAddr,
    /// Access of the port's address at which the connection has arrived.
    pub(crate) access: Access,
    /// False if there are too many connections. Requests are refused then, except those for health.
    pub(crate) is_admitted: bool,
    /// Memory for HTTP/2, unless the connection has turned out to have HTTP/1.
    http2_charge: Mutex<Option<Charge>>,
    /// True once the connection has had a request that is not open to everyone.
    has_logged_in: AtomicBool,
    /// True if the buffer of HTTP/1 has grown for large headers. It does not shrink again.
    has_large_buffer: AtomicBool,
    /// Number of bytes that have arrived since the last request began, without its body.
    pub(crate) head_size: AtomicUsize,
    /// Number of DATA frames of HTTP/2 that have arrived and were not read, since a body was paused.
    pub(crate) unread_frames: AtomicUsize,
    /// Requests without an answer so far, except for those that may take for ever.
    pub(crate) unanswered: Count,
    /// Requests whose bodies may still be read.
    pub(crate) uploads: Count,
    /// Bodies of HTTP/2 that are not read although they may continue.
    pub(crate) paused: Count,
    /// Requests of guests that have arrived completely, and for which the port owes an answer.
    serving: Count,
    /// True if such a request has ended since the last call of [`Link::was_served`].
    was_answered: AtomicBool,
}

impl Link {
    pub(crate) fn new(budget: Budget, address: SocketAddr, access: Access, is_admitted: bool) -> Self {
        Self {
            reader: budget.reader(),
            socket: OnceLock::new(),
            budget,
            address,
            access,
            is_admitted,
            http2_charge: Mutex::new(None),
            has_logged_in: AtomicBool::new(false),
            has_large_buffer: AtomicBool::new(false),
            head_size: AtomicUsize::new(0),
            unread_frames: AtomicUsize::new(0),
            unanswered: Count::default(),
            uploads: Count::default(),
            paused: Count::default(),
            serving: Count::default(),
            was_answered: AtomicBool::new(false),
        }
    }

    /// Charges `size` bytes to the client.
    pub(crate) fn take(&self, share: Share, size: usize) -> Result<Charge, Full> {
        self.budget.take(share, self.address, size)
    }

    /// Returns a charge of no bytes for the client.
    pub(crate) fn empty(&self, share: Share) -> Charge {
        self.budget.empty(share, self.address)
    }

    pub(crate) fn set_http2_charge(&self, charge: Option<Charge>) {
        *self.http2_charge.lock() = charge;
    }

    pub(crate) fn has_logged_in(&self) -> bool {
        self.has_logged_in.load(Relaxed)
    }

    pub(crate) fn set_logged_in(&self) {
        self.has_logged_in.store(true, Relaxed);
    }

    /// Notes that the port works on a request of a guest, until the result is dropped.
    pub(crate) fn serve_guest(&self) -> Serving<'_> {
        Serving { link: self, _counted: self.serving.enter() }
    }

    /// Returns whether the port has worked on a request of a guest since the last call. A client that has
    /// just received its token needs some time to use it.
    pub(crate) fn was_served(&self) -> bool {
        self.was_answered.swap(false, Relaxed) || !self.serving.is_zero()
    }

    pub(crate) fn has_large_buffer(&self) -> bool {
        self.has_large_buffer.load(Relaxed)
    }

    pub(crate) fn set_large_buffer(&self) {
        self.has_large_buffer.store(true, Relaxed);
    }
}

/// Request of a guest on which the port works.
pub(crate) struct Serving<'a> {
    link: &'a Link,
    _counted: Counted,
}

impl Drop for Serving<'_> {
    fn drop(&mut self) {
        self.link.was_answered.store(true, Relaxed);
    }
}

/// Number of [`Counted`] values that exist.
#[derive(Default)]
pub(crate) struct Count(Arc<()>);

/// Member of a [`Count`] until it is dropped.
pub(crate) struct Counted {
    _count: Arc<()>,
}

impl Count {
    pub(crate) fn enter(&self) -> Counted {
        Counted { _count: Arc::clone(&self.0) }
    }

    pub(crate) fn get(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }

    pub(crate) fn is_zero(&self) -> bool {
        self.get() == 0
    }
}
