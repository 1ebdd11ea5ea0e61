//! Address of a node's HTTP port. It is a separate service, because other programs implement
//! [`Kv`](crate::api::Kv) as it is.

use rpc_core::rpc::{Ctx, Never};
use serde::{Deserialize, Serialize};

/// Service for the address of a node's HTTP port, below `kv`.
#[rpc_core::service(name = "kv")]
pub trait KvHttp {
    /// Returns the address of the asked node's HTTP port.
    #[rpc(idempotent)]
    async fn http_address(&self, ctx: Ctx) -> Result<HttpAddress, Never>;
}

/// Address of a node's HTTP port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpAddress {
    /// URL that clients use, such as `http://node1:2379`; `None` if the node has no HTTP port.
    pub url: Option<String>,
}
