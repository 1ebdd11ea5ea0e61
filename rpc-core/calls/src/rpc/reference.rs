//! Services as handles: they are passed as arguments or results of calls, and called back over the same
//! connection. Calls of such a service, and its release, are ordinary calls of reserved methods in the other
//! direction (rpc-core/PROTOCOL.md, section 10.2).

use std::fmt;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::sync::Arc;

use rpc_core_runtime::{BoxFuture, Runtime};
use rpc_core_transport::endpoint::ConnId;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::call::Remote;
use super::channel::{Answer, Attempt, Channel, Interception};
use super::codec;
use super::error::{Code, RpcError};
use super::handle::{self, Carrier, HandleId};
use super::metrics::CallCounters;
use super::path::MethodId;
use super::registry::{NameCollision, Services, Table};
use super::retry::{Budget, RetryPolicy};
use super::session::Session;

/// Service that can be passed in a call. `C` is its client: a generated one, or [`Remote`] for calls by name.
///
/// On the side that created it, it contains the service itself. On the side that received it, in an argument
/// or a result, [`ServiceRef::client`] calls it over the connection that delivered it. The service lives
/// until the receiver drops the reference, all clients made from it and all clones, or until the connection
/// ends.
///
/// ```
/// # use rpc_core::rpc::{Ctx, Never, ServiceRef};
/// #[rpc_core::service]
/// trait Guest {
///     async fn ready(&self, ctx: Ctx, cake: u32) -> Result<(), Never>;
/// }
///
/// #[rpc_core::service]
/// trait Baker {
///     async fn bake(&self, ctx: Ctx, cakes: u32, guest: ServiceRef<GuestClient>) -> Result<(), Never>;
/// }
/// ```
pub struct ServiceRef<C = Remote> {
    location: Location,
    client: PhantomData<fn() -> C>,
}

#[derive(Clone)]
enum Location {
    /// Service of this side.
    Here(Arc<Table>),
    /// Service of the peer.
    There(Remote),
    /// Decoded outside of a call.
    Nowhere,
}

impl<C> ServiceRef<C> {
    /// Creates a reference to `services` that can be passed to peers.
    ///
    /// # Errors
    /// Fails if two methods have the same wire id.
    pub fn new(services: Services) -> Result<Self, NameCollision> {
        Ok(Self {
            location: Location::Here(Arc::new(Table::default().with(&services)?)),
            client: PhantomData,
        })
    }
}

impl<C: From<Remote>> ServiceRef<C> {
    /// Returns a client of the service.
    ///
    /// # Errors
    /// BAD_REQUEST if the reference was not received in the body of a call.
    pub fn client(&self) -> Result<C, RpcError> {
        let refused = |what| Err(RpcError::not_executed(Code::BadRequest, what));
        match &self.location {
            Location::There(remote) => Ok(remote.clone().into()),
            Location::Here(_) => {
                refused("a reference to a service of this side is called by who receives it")
            }
            Location::Nowhere => {
                refused("a reference that was not read from the body of a call leads nowhere")
            }
        }
    }
}

impl<C> Clone for ServiceRef<C> {
    fn clone(&self) -> Self {
        Self { location: self.location.clone(), client: PhantomData }
    }
}

impl<C> fmt::Debug for ServiceRef<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.location {
            Location::Here(table) => write!(f, "ServiceRef({table:?})"),
            Location::There(remote) => write!(f, "ServiceRef({remote:?})"),
            Location::Nowhere => f.write_str("ServiceRef(nowhere)"),
        }
    }
}

impl<C> Serialize for ServiceRef<C> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::Error;
        match &self.location {
            Location::Here(table) => handle::encode(serializer, Arc::<Table>::clone(table)),
            _ => Err(S::Error::custom(
                "a peer's service cannot travel on: pass a service of your own that calls it",
            )),
        }
    }
}

impl<'de, C> Deserialize<'de> for ServiceRef<C> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let read = handle::decode(deserializer, handle::SERVICE)?;
        let bound = read.bound.and_then(|(carrier, id)| Some((Session::of(carrier)?, id)));
        let location = bound.map_or(Location::Nowhere, |(session, id)| {
            session.hold();
            Location::There(Remote::new(Arc::new(Import { session, id })))
        });
        Ok(Self { location, client: PhantomData })
    }
}

/// Channel to a service that a peer passed. Dropping it releases the service.
struct Import {
    session: Arc<Session>,
    id: HandleId,
}

impl Channel for Import {
    fn attempt(&self, mut attempt: Attempt) -> BoxFuture<Answer> {
        match codec::encode(&(self.id, attempt.method.0, &attempt.body)) {
            Ok(body) => attempt.body = body,
            Err(error) => {
                let error = RpcError::not_executed(Code::BadRequest, error.to_string());
                return Box::pin(async move { Err(error.into()) });
            }
        }
        attempt.method = MethodId::of(CALL);
        self.session.channel().attempt(attempt)
    }

    fn address(&self) -> SocketAddr {
        self.session.channel().address()
    }

    fn runtime(&self) -> &Runtime {
        self.session.channel().runtime()
    }

    fn carrier(&self, _: Option<ConnId>) -> Option<Carrier> {
        Some(self.session.carrier())
    }

    fn interception(&self) -> Option<&dyn Interception> {
        self.session.channel().interception()
    }

    fn retries(&self) -> RetryPolicy {
        self.session.channel().retries()
    }

    fn counters(&self) -> Option<&CallCounters> {
        self.session.channel().counters()
    }

    fn budget(&self) -> Option<&Budget> {
        self.session.channel().budget()
    }
}

impl Drop for Import {
    fn drop(&mut self) {
        self.session.release(self.id);
    }
}

/// Calls a method of a service that was passed as a handle.
pub(crate) const CALL: &str = "@ref.call";
