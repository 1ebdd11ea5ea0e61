//! Handles: services and stream ends inside a body (rpc-core/PROTOCOL.md, section 10.2).
//!
//! A handle in a body is a small CBOR array. The object behind it is transferred beside the body, as file
//! descriptors are on a Unix socket. While a body is encoded, its handles add their objects to a [`Cargo`].
//! The transmission registers them with its connection (the [`Carrier`]), under the number of its call. While
//! a body is decoded, its handles are bound to the connection that delivered it, and can be used from then
//! on.
//!
//! If a call fails outside its method, its handles become invalid on the sender's side. After a successful
//! answer, or a method's own error, they belong to the receiver, until it releases them or the connection
//! ends. Handles in an answer must be claimed, or they expire after [`CLAIM_TIMEOUT`].
//!
//! [`CLAIM_TIMEOUT`]: super::session::CLAIM_TIMEOUT

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::sync::Arc;

use rpc_core_transport::endpoint::CallId;
use serde::de::{Error, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::error::RpcError;
use super::window::Window;

/// Maximum number of handles in one body. The encoder refuses more.
pub const HANDLES_PER_BODY_MAX: usize = 32;

/// Identifies a handle on its connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HandleId(u64);

impl HandleId {
    /// Returns the id of the handle `index` of a request or an answer.
    pub(crate) fn new(call: CallId, answer: bool, index: u64) -> Self {
        let answer = if answer { HANDLES_PER_BODY_MAX as u64 } else { 0 };
        Self(call.0.wrapping_mul(2 * HANDLES_PER_BODY_MAX as u64).wrapping_add(answer + index))
    }
}

impl fmt::Display for HandleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "@{}", self.0)
    }
}

/// Object behind a handle: a service of this side, or a stream end that remains here.
pub(crate) trait Carried: Any + fmt::Debug + Send + Sync {
    /// Returns how the handle is encoded.
    fn kind(&self) -> Kind;

    /// Binds the object to a connection under `id`. Returns false if it is already bound to another one.
    fn attach(&self, carrier: &Carrier, id: HandleId) -> bool;

    /// Unbinds the object from its connection because of `error`.
    fn detach(&self, error: &RpcError);

    /// Called when no body refers to the object any more: if it is not bound yet, it never will be.
    fn strand(&self);
}

/// Encoding of a handle.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    /// Service of this side.
    Service,
    /// The producing end is sent; the consuming end remains here.
    Sink(Window),
    /// The consuming end is sent; the producing end remains here.
    Source(Window),
}

/// Connection from the viewpoint of handles: it stores the objects behind them. Cheap to clone.
#[derive(Clone)]
pub struct Carrier(pub(crate) Arc<dyn Carry>);

/// Storage for the objects behind the handles of a connection.
pub(crate) trait Carry: Any + Send + Sync {
    /// Registers the handles of a message from this side. Registers none of them if it fails.
    ///
    /// # Errors
    /// SERVER_BUSY if the connection has too many handles; ABORTED for a stream that is already bound
    /// elsewhere. Both are not executed.
    fn attach(self: Arc<Self>, call: CallId, answer: bool, cargo: &Cargo) -> Result<(), RpcError>;

    /// Removes the handles of a call that failed.
    fn detach(&self, call: CallId, answer: bool, cargo: &Cargo, error: &RpcError);

    /// Registers the local object for a handle received from the peer.
    ///
    /// # Errors
    /// Fails if the connection is lost, has too many handles, or already has this one.
    fn import(&self, id: HandleId, end: Arc<dyn Carried>) -> Result<(), &'static str>;

    /// Claims the handles of an answer after it was decoded.
    fn claim(self: Arc<Self>, ids: Vec<HandleId>);

    /// Checks whether the stream `id` has something to send.
    fn stir(self: Arc<Self>, id: HandleId);
}

impl fmt::Debug for Carrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Carrier")
    }
}

/// Objects behind the handles of an encoded body. Cheap to clone, and empty for most bodies.
#[derive(Clone, Debug, Default)]
pub struct Cargo(Option<Arc<Load>>);

#[derive(Debug)]
struct Load(Vec<Arc<dyn Carried>>);

impl Cargo {
    fn new(carried: Vec<Arc<dyn Carried>>) -> Self {
        Self((!carried.is_empty()).then(|| Arc::new(Load(carried))))
    }

    /// Returns whether the body contains no handles.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the objects by the index of their handles.
    pub(crate) fn carried(&self) -> &[Arc<dyn Carried>] {
        self.0.as_ref().map_or(&[], |load| &load.0)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // Objects that are not bound yet never will be: notify their other ends.
        for carried in &self.0 {
            carried.strand();
        }
    }
}

/// Connection and message that delivered a body.
#[derive(Clone)]
pub(crate) struct Arrival {
    /// `None` if handles cannot be bound.
    pub(crate) carrier: Option<Carrier>,
    pub(crate) call: CallId,
    pub(crate) answer: bool,
}

/// Calls `encode` and collects the objects behind the handles in the body.
pub(crate) fn collect<T>(encode: impl FnOnce() -> T) -> (T, Cargo) {
    let entered = Entered::new(Mode::ENCODE);
    let encoded = encode();
    (encoded, Cargo::new(entered.carried()))
}

/// Calls `decode` and binds the handles in the body to the connection that delivered it.
///
/// Most bodies contain none, so the first attempt only detects handles: if there is one, `decode` fails and
/// runs again with the `arrival` of the body.
pub(crate) fn bind<T, E>(
    arrival: impl FnOnce() -> Arrival,
    decode: impl Fn() -> Result<T, E>,
) -> Result<T, E> {
    {
        let looking = Entered::new(Mode::Look { found: false });
        let decoded = decode();
        if !looking.has_found() {
            return decoded;
        }
    }
    let bound = Bound::new(arrival());
    let decoded = decode();
    bound.claim();
    decoded
}

/// Encodes the handle of `carried`, with the credit of a stream.
pub(crate) fn encode<S: Serializer>(serializer: S, carried: Arc<dyn Carried>) -> Result<S::Ok, S::Error> {
    use serde::ser::Error;
    let (kind, window) = match carried.kind() {
        Kind::Service => (SERVICE, None),
        Kind::Sink(window) => (SINK, Some(window)),
        Kind::Source(window) => (SOURCE, Some(window)),
    };
    let index = match MODE.get() {
        Mode::Encode { count } if usize::from(count) < HANDLES_PER_BODY_MAX => {
            CARRIED.with_borrow_mut(|all| all.push(carried));
            MODE.set(Mode::Encode { count: count + 1 });
            Ok(count)
        }
        Mode::Encode { .. } => Err("a body holds at most 32 services and streams"),
        _ => Err("a service or a stream travels only in the body of a call"),
    };
    let index = index.map_err(S::Error::custom)?;
    match window {
        None => (kind, index).serialize(serializer),
        Some(window) => (kind, index, window.items, window.bytes).serialize(serializer),
    }
}

/// Decoded handle.
pub(crate) struct Read {
    /// Connection and id of the handle; `None` outside of a call.
    pub(crate) bound: Option<(Carrier, HandleId)>,
    /// Credit of a stream.
    pub(crate) window: Window,
}

/// Decodes a handle of the given kind: [`SERVICE`], [`SINK`] or [`SOURCE`].
pub(crate) fn decode<'de, D: Deserializer<'de>>(deserializer: D, kind: u8) -> Result<Read, D::Error> {
    if let Mode::Look { .. } = MODE.get() {
        MODE.set(Mode::Look { found: true });
        return Err(D::Error::custom("a handle that is not bound yet"));
    }
    let raw = deserializer.deserialize_seq(HandleVisitor)?;
    if raw.kind != kind {
        return Err(D::Error::custom(format!("{} where {} was expected", name_of(raw.kind), name_of(kind))));
    }
    let bind = |binding: &mut Option<Binding>| {
        let Binding { arrival, claims } = binding.as_mut()?;
        let id = HandleId::new(arrival.call, arrival.answer, raw.index);
        claims.push(id);
        arrival.carrier.clone().map(|carrier| (carrier, id))
    };
    Ok(Read { bound: BINDING.with_borrow_mut(bind), window: raw.window })
}

/// Service of the sender.
pub(crate) const SERVICE: u8 = 0;
/// Producing end of a stream.
pub(crate) const SINK: u8 = 1;
/// Consuming end of a stream.
pub(crate) const SOURCE: u8 = 2;

const fn name_of(kind: u8) -> &'static str {
    match kind {
        SERVICE => "a service",
        SINK => "the producing end of a stream",
        SOURCE => "the consuming end of a stream",
        _ => "an unknown kind of handle",
    }
}

/// Encoded fields of a handle.
struct Raw {
    kind: u8,
    index: u64,
    window: Window,
}

struct HandleVisitor;

impl<'de> Visitor<'de> for HandleVisitor {
    type Value = Raw;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a service or an end of a stream")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Raw, A::Error> {
        let missing = || A::Error::custom("a handle that is too short");
        let kind = seq.next_element()?.ok_or_else(missing)?;
        let index: u64 = seq.next_element()?.ok_or_else(missing)?;
        if index >= HANDLES_PER_BODY_MAX as u64 {
            return Err(A::Error::custom("a handle with an index above 31"));
        }
        let mut window = Window { items: 0, bytes: 0 };
        if kind != SERVICE {
            window.items = seq.next_element()?.ok_or_else(missing)?;
            window.bytes = seq.next_element()?.ok_or_else(missing)?;
        }
        // Later versions may add elements.
        while seq.next_element::<IgnoredAny>()?.is_some() {}
        Ok(Raw { kind, index, window })
    }
}

/// Current operation on a body in this thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Nothing,
    /// A body is being encoded. It has `count` handles so far, whose objects are the last ones in
    /// [`CARRIED`].
    Encode {
        count: u8,
    },
    /// A body is being decoded to detect handles.
    Look {
        found: bool,
    },
    /// Handles are bound through [`BINDING`].
    Bind,
}

impl Mode {
    const ENCODE: Self = Self::Encode { count: 0 };
}

/// Connection and claims for the handles of a body.
struct Binding {
    arrival: Arrival,
    claims: Vec<HandleId>,
}

// `MODE` is accessed for each body, the others only for bodies with handles.
thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Nothing) };
    static CARRIED: RefCell<Vec<Arc<dyn Carried>>> = const { RefCell::new(Vec::new()) };
    static BINDING: RefCell<Option<Binding>> = const { RefCell::new(None) };
}

/// Restores the previous mode, even if a serializer panics.
struct Entered(Mode);

impl Entered {
    #[inline]
    fn new(mode: Mode) -> Self {
        Self(MODE.replace(mode))
    }

    /// Returns whether a handle was found.
    fn has_found(&self) -> bool {
        MODE.get() == Mode::Look { found: true }
    }

    /// Removes and returns the objects behind the handles of the body.
    #[inline]
    fn carried(&self) -> Vec<Arc<dyn Carried>> {
        match MODE.get() {
            Mode::ENCODE => Vec::new(),
            Mode::Encode { count } => {
                MODE.set(Mode::ENCODE);
                CARRIED.with_borrow_mut(|all| all.split_off(all.len().saturating_sub(count.into())))
            }
            _ => Vec::new(),
        }
    }
}

impl Drop for Entered {
    #[inline]
    fn drop(&mut self) {
        if let Mode::Encode { count: 1.. } = MODE.get() {
            // Remaining objects after a panic.
            drop(Cargo::new(self.carried()));
        }
        MODE.set(self.0);
    }
}

/// Restores the previous binding, even if a deserializer panics.
struct Bound {
    previous: Option<Binding>,
    _entered: Entered,
}

impl Bound {
    fn new(arrival: Arrival) -> Self {
        let binding = Binding { arrival, claims: Vec::new() };
        Self { previous: BINDING.replace(Some(binding)), _entered: Entered::new(Mode::Bind) }
    }

    /// Claims the handles in an answer.
    fn claim(self) {
        let Some(Binding { arrival, claims }) = BINDING.take() else { return };
        if let Arrival { answer: true, carrier: Some(carrier), .. } = arrival
            && !claims.is_empty()
        {
            carrier.0.claim(claims);
        }
    }
}

impl Drop for Bound {
    fn drop(&mut self) {
        drop(BINDING.replace(self.previous.take()));
    }
}
