//! Endpoints that name the HTTP port of a node instead of its UDP port.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kv_client::Endpoint;
use tokio::net::TcpStream;

use super::context::Context;
use crate::cli::io::output::note;

/// Time limit of the check, which delays a command that has failed.
const CONNECT_TIME_MAX: Duration = Duration::from_millis(100);

/// Names an endpoint that accepts TCP connections, after none has answered over UDP. It sends no data.
pub(crate) async fn tell_if_open(context: &Context) {
    let check =
        async |endpoint: &Endpoint| TcpStream::connect(endpoint.as_str()).await.map(|_| endpoint.clone());
    let mut checks: FuturesUnordered<_> = context.client.endpoints().iter().map(check).collect();
    let deadline = context.runtime.now() + CONNECT_TIME_MAX;
    while let Ok(Some(checked)) = context.runtime.timeout_at(deadline, checks.next()).await {
        if let Ok(endpoint) = checked {
            note(format_args!(
                "{endpoint} accepts TCP, so it may be an HTTP port, which is for curl and etcdctl. --endpoints needs \
                 the node's UDP port: 7301 by default, or the peer port under etcd's flags"
            ));
            return;
        }
    }
}
