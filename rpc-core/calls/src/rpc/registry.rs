//! Registry of the services of a peer: full method names with their handlers, from traits or closures,
//! possibly nested.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::FutureExt;
use rpc_core_runtime::BoxFuture;
use rpc_core_transport::endpoint::CallId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::context::{Caller, Ctx};
use super::error::{CallOutcome, Code, Failure, HandlerError, RpcError};
use super::handle::{self, Carried, Carrier, HandleId, Kind};
use super::limits::{Gate, GateSnapshot};
use super::metrics::MethodMetrics;
use super::path::MethodId;
use super::policy::MethodPolicy;
use super::schema::{MethodSchema, Schema};
use super::{codec, envelope};

/// Set of methods by name, to be served by a peer. Cheap to clone.
#[derive(Clone, Default)]
pub struct Services {
    methods: BTreeMap<String, Method>,
}

/// Method with its handler.
#[derive(Clone)]
pub struct Method {
    /// Types of arguments and answer.
    pub schema: MethodSchema,
    /// Function that runs the method with an encoded body.
    pub handler: Handler,
    /// Limits that apply before the method runs.
    pub policy: MethodPolicy,
}

/// Function that runs a method with an encoded body.
pub type Handler = Arc<dyn Fn(Ctx, Bytes) -> BoxFuture<Result<Bytes, Failure>> + Send + Sync>;

impl Services {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a method from an async closure with typed bodies. It replaces an earlier method of the same name.
    #[must_use]
    pub fn method<Q, R, E, F, Fut>(self, name: &str, handler: F) -> Self
    where
        Q: DeserializeOwned + 'static,
        R: Serialize,
        E: HandlerError,
        F: Fn(Ctx, Q) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, E>> + Send + 'static,
    {
        self.typed(name, MethodSchema::of_closure::<Q, R, E>(false), handler)
    }

    /// Adds a method from a plain closure. It runs on the task of the peer, so it must not block or take
    /// long.
    #[must_use]
    pub fn method_sync<Q, R, E, F>(self, name: &str, handler: F) -> Self
    where
        Q: DeserializeOwned + 'static,
        R: Serialize,
        E: HandlerError,
        F: Fn(Ctx, Q) -> Result<R, E> + Send + Sync + 'static,
    {
        self.typed_sync(name, MethodSchema::of_closure::<Q, R, E>(false), handler)
    }

    /// Adds a method like [`Services::method`], with its schema.
    #[must_use]
    pub fn typed<Q, R, E, F, Fut>(self, name: &str, schema: MethodSchema, handler: F) -> Self
    where
        Q: DeserializeOwned + 'static,
        R: Serialize,
        E: HandlerError,
        F: Fn(Ctx, Q) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, E>> + Send + 'static,
    {
        let refusal = BodyError::new(schema);
        let handler: Handler = Arc::new(move |ctx, body: Bytes| match decode_request(&ctx, &body) {
            Ok(request) => {
                let (from, call) = (Arc::clone(ctx.from()), ctx.call);
                // `map` avoids an async block, which would store the handler's future twice.
                Box::pin(handler(ctx, request).map(move |answer| encode_answer(answer, &from, call)))
            }
            Err(error) => Box::pin(std::future::ready(Err(refusal.of(&error)))),
        });
        self.with_method(name, Method { schema, handler, policy: MethodPolicy::default() })
    }

    /// Adds a method like [`Services::method_sync`], with its schema.
    #[must_use]
    pub fn typed_sync<Q, R, E, F>(self, name: &str, schema: MethodSchema, handler: F) -> Self
    where
        Q: DeserializeOwned + 'static,
        R: Serialize,
        E: HandlerError,
        F: Fn(Ctx, Q) -> Result<R, E> + Send + Sync + 'static,
    {
        let shared = Arc::new((handler, BodyError::new(schema)));
        let handler: Handler = Arc::new(move |ctx, body: Bytes| {
            let shared = Arc::clone(&shared);
            // Runs within the future, so that a panic is caught as for an async handler.
            Box::pin(async move {
                let (handler, refusal) = &*shared;
                match decode_request(&ctx, &body) {
                    Ok(request) => {
                        let (from, call) = (Arc::clone(ctx.from()), ctx.call);
                        encode_answer(handler(ctx, request), &from, call)
                    }
                    Err(error) => Err(refusal.of(&error)),
                }
            })
        });
        self.with_method(name, Method { schema, handler, policy: MethodPolicy::default() })
    }

    /// Adds a method that handles encoded bodies, and may store them.
    #[must_use]
    pub fn raw(self, name: &str, method: Method) -> Self {
        let Method { schema, handler, policy } = method;
        let handler: Handler = Arc::new(move |ctx, body| handler(ctx, envelope::to_be_kept(body)));
        self.with_method(name, Method { schema, handler, policy })
    }

    fn with_method(mut self, name: &str, method: Method) -> Self {
        self.methods.insert(name.to_owned(), method);
        self
    }

    /// Sets the policy of the method `name`.
    ///
    /// # Panics
    /// Panics if there is no such method: it would be unsafe to serve it without the intended limits.
    #[must_use]
    pub fn with(mut self, name: &str, policy: MethodPolicy) -> Self {
        let Some(method) = self.methods.get_mut(name) else {
            panic!("no method `{name}` to set a policy for")
        };
        method.policy = policy;
        self
    }

    /// Puts all current methods behind one gate, as a limit of the service or for exclusive access to it.
    #[must_use]
    pub fn behind(mut self, gate: &Arc<Gate>) -> Self {
        for method in self.methods.values_mut() {
            method.policy = std::mem::take(&mut method.policy).gate(Arc::clone(gate));
        }
        self
    }

    /// Lets `check` refuse each call of the current methods, before its body is decoded.
    #[must_use]
    pub fn guarded(mut self, check: impl Fn(&Ctx) -> Result<(), RpcError> + Send + Sync + 'static) -> Self {
        let check = Arc::new(check);
        for method in self.methods.values_mut() {
            let check = Arc::clone(&check);
            let handler = Arc::clone(&method.handler);
            method.handler = Arc::new(move |ctx, body| match check(&ctx) {
                Ok(()) => handler(ctx, body),
                Err(refusal) => Box::pin(async move { Err(refusal.into()) }),
            });
        }
        self
    }

    /// Adds all methods of `services` below `name`: `add` becomes `name.add`.
    #[must_use]
    pub fn nest(mut self, name: &str, services: Self) -> Self {
        for (method, handler) in services.methods {
            self.methods.insert(format!("{name}.{method}"), handler);
        }
        self
    }

    /// Adds all methods of `services`.
    #[must_use]
    pub fn merge(mut self, services: Self) -> Self {
        self.methods.extend(services.methods);
        self
    }

    /// Returns the full names of all methods, ascending.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.methods.keys().map(String::as_str)
    }

    /// Runs the method `name` with an encoded body, as for a request from the network.
    pub fn dispatch(&self, name: &str, ctx: Ctx, body: Bytes) -> BoxFuture<Result<Bytes, Failure>> {
        match self.methods.get(name) {
            Some(method) => (method.handler)(ctx, body),
            None => {
                let error = RpcError::not_executed(Code::MethodNotFound, format!("no method `{name}`"));
                Box::pin(async move { Err(error.into()) })
            }
        }
    }
}

impl fmt::Debug for Services {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.methods.keys()).finish()
    }
}

/// Methods of a peer by their id on the wire. A table is immutable and only replaced, so requests can
/// continue with an old one.
#[derive(Default)]
pub(crate) struct Table {
    methods: BTreeMap<MethodId, Arc<Served>>,
}

impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.methods.values().map(|served| &served.name)).finish()
    }
}

impl Carried for Table {
    fn kind(&self) -> Kind {
        Kind::Service
    }

    fn attach(&self, _: &Carrier, _: HandleId) -> bool {
        true
    }

    fn detach(&self, _: &RpcError) {}

    fn strand(&self) {}
}

/// Method that is served.
pub(crate) struct Served {
    pub(crate) id: MethodId,
    /// Full name.
    pub(crate) name: Arc<str>,
    pub(crate) method: Method,
    pub(crate) metrics: MethodMetrics,
}

impl Served {
    /// Returns whether the method is part of the protocol.
    pub(crate) fn is_reserved(&self) -> bool {
        self.name.starts_with('@')
    }

    /// Returns the states of its gates, the first one first.
    pub(crate) fn gates(&self) -> Vec<GateSnapshot> {
        self.method.policy.gates().iter().map(|gate| gate.snapshot()).collect()
    }
}

impl Table {
    pub(crate) fn get(&self, id: MethodId) -> Option<&Arc<Served>> {
        self.methods.get(&id)
    }

    /// Returns all methods, ordered by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Served> {
        self.methods.values().map(|served| &**served)
    }

    /// Returns a shared reference to the method with this id.
    pub(crate) fn shared(&self, id: MethodId) -> Option<Arc<Served>> {
        self.methods.get(&id).map(Arc::clone)
    }

    /// Returns this table with `services` added.
    ///
    /// # Errors
    /// Fails if a name is already in use, or has the same id as another one.
    pub(crate) fn with(&self, services: &Services) -> Result<Self, NameCollision> {
        let mut methods = self.methods.clone();
        for (name, method) in &services.methods {
            let id = MethodId::of(name);
            if let Some(other) = methods.get(&id) {
                return Err(NameCollision { first: other.name.to_string(), second: name.clone() });
            }
            let metrics = MethodMetrics::default();
            let served = Served { id, name: name.as_str().into(), method: method.clone(), metrics };
            methods.insert(id, Arc::new(served));
        }
        Ok(Self { methods })
    }

    /// Returns this table without the methods at and below `path`, and the number of removed methods.
    pub(crate) fn without(&self, path: &str) -> (Self, usize) {
        let below = |name: &str| {
            name.strip_prefix(path)
                .is_some_and(|remaining| remaining.is_empty() || remaining.starts_with('.'))
        };
        let mut methods = self.methods.clone();
        methods.retain(|_, served| !below(&served.name));
        let removed = self.methods.len() - methods.len();
        (Self { methods }, removed)
    }

    /// Returns all methods with their full names, ascending by name. The reserved methods, which are part of
    /// the protocol, are not included.
    pub(crate) fn catalogue(&self) -> Vec<(String, Method)> {
        let mut methods: Vec<_> = self
            .methods
            .values()
            .filter(|served| !served.is_reserved())
            .map(|served| (served.name.to_string(), served.method.clone()))
            .collect();
        methods.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        methods
    }
}

/// Two methods of one peer that a request cannot distinguish: they have the same name, or the same wire id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct NameCollision {
    first: String,
    second: String,
}

impl fmt::Display for NameCollision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, second } = self;
        if first == second {
            return write!(f, "a method `{first}` is served already");
        }
        write!(f, "methods `{first}` and `{second}` share one wire id: rename one")
    }
}

/// Error for callers whose body cannot be decoded. The schema is computed only once, because invalid requests
/// are cheap to send.
struct BodyError {
    schema: MethodSchema,
    summary: OnceLock<Schema>,
}

impl BodyError {
    fn new(schema: MethodSchema) -> Self {
        Self { schema, summary: OnceLock::new() }
    }

    fn of(&self, error: &codec::CodecError) -> Failure {
        let mut refusal =
            RpcError::not_executed(Code::BadRequest, format!("cannot read the request: {error}"));
        refusal.schema = Some(Box::new(self.summary.get_or_init(|| self.schema.summary()).clone()));
        refusal.into()
    }
}

/// Decodes a request, including its services and streams.
fn decode_request<Q: DeserializeOwned + 'static>(ctx: &Ctx, body: &Bytes) -> Result<Q, codec::CodecError> {
    handle::bind(|| ctx.caller.arrival(ctx.call), || codec::decode_shared(body))
}

/// Encodes the answer of a handler. If a result cannot be encoded, the call was executed all the same.
fn encode_answer<R: Serialize, E: HandlerError>(
    answer: Result<R, E>,
    from: &Caller,
    call: CallId,
) -> Result<Bytes, Failure> {
    match answer {
        Ok(result) => encode_result(&|| codec::encode(&result), from, call),
        Err(error) => Err(error.into_failure().unwrap_or_else(not_encoded)),
    }
}

/// Encodes a result, and attaches its handles to the call. Not generic, so that it is compiled once.
fn encode_result(
    encode: &dyn Fn() -> Result<Bytes, codec::CodecError>,
    from: &Caller,
    call: CallId,
) -> Result<Bytes, Failure> {
    let (body, cargo) = handle::collect(encode);
    let body = body.map_err(not_encoded)?;
    if !cargo.is_empty()
        && let Some(carrier) = from.caller.carrier()
    {
        carrier
            .0
            .attach(call, true, &cargo)
            .map_err(|error| RpcError { outcome: CallOutcome::Unknown, ..error })?;
    }
    Ok(body)
}

fn not_encoded(error: codec::CodecError) -> Failure {
    RpcError::new(Code::Internal, CallOutcome::Unknown, format!("cannot encode the answer: {error}")).into()
}
