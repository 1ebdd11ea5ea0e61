//! Calls above the transport: methods and their names, typed bodies, errors with an outcome, and the service
//! registry.
//!
//! This module uses the terms of the endpoint (lanes, statuses), but no socket and no driver. A
//! [`channel::Channel`] carries single transmissions; [`crate::peer`] provides one.

pub mod batch;
pub mod call;
pub mod channel;
pub mod context;
pub mod describe;
pub(crate) mod dispatch;
mod exchange;
mod explain;
pub mod handle;
pub mod interceptor;
pub mod limits;
pub mod metrics;
pub mod notify;
mod observe;
pub mod policy;
pub mod reference;
pub mod registry;
pub(crate) mod reserved;
pub mod retry;
pub mod scope;
pub mod session;
pub mod stream;
mod window;

pub(crate) use rpc_core_messages::call_tag::CallTag;
pub(crate) use rpc_core_messages::envelope;
pub use rpc_core_messages::{codec, error, meta, path, schema};

pub use batch::Batch;
pub use call::{Call, Calling, Remote};
pub use channel::SlowLink;
pub use context::Ctx;
pub use error::{CallError, CallOutcome, Code, Failure, MethodError, Never, RpcError};
pub use path::{MethodId, Path};
pub use policy::MethodPolicy;
pub use reference::ServiceRef;
pub use registry::Services;
pub use stream::{Sink, Source};
