//! Shared parts of all requests: the client, its deadline, bodies, answers, and the `gateway` to the node.
//! It knows the messages of no API.

pub(crate) mod body;
pub(crate) mod deadline;
pub(crate) mod events;
pub(crate) mod gateway;
pub(crate) mod guard;
pub(crate) mod gzip;
pub(crate) mod headers;
pub(crate) mod horizon;
pub(crate) mod leader;
pub(crate) mod query;
pub(crate) mod reply;
mod settling;
