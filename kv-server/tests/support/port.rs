//! Helpers of the tests in `port`.

use kv_client::api::{Caller, WriteReply};
use kv_server::server::LocalServer;
use kv_server_node::types::RequestContext;

use crate::support::cluster::put;

pub(crate) fn anyone() -> RequestContext {
    RequestContext::new(Caller::Anyone)
}

/// Puts a key, which must be committed.
pub(crate) async fn write(port: &LocalServer, name: &str) {
    let written = port.write(anyone(), put(name, "v")).await;
    assert!(matches!(written, Ok(WriteReply::Committed { .. })), "{name}: {written:?}");
}
