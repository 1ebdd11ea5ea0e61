//! Health of the node for clients of gRPC (`grpc.health.v1`).

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;

use crate::etcd::message::health_check_response::ServingStatus;
use crate::etcd::message::{HealthCheckRequest, HealthCheckResponse};
use crate::etcd::wire::exchange::Answers;
use crate::etcd::wire::fault::{Code, Fault};
use crate::etcd::wire::inbox::Inbox;
use crate::monitor::health::unready;
use crate::request::gateway::Gateway;

/// Interval at which a watched state is looked at.
const INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether the node can serve requests. As in etcd, only the whole node has a state, under the name
/// "".
pub(crate) async fn check(
    gateway: &Gateway,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse, Fault> {
    if !request.service.is_empty() {
        return Err(Fault::new(Code::NotFound, "unknown service: only the name \"\" has a state"));
    }
    Ok(HealthCheckResponse { status: state(gateway).await.into() })
}

async fn state(gateway: &Gateway) -> ServingStatus {
    if unready(gateway).await.is_none() { ServingStatus::Serving } else { ServingStatus::NotServing }
}

/// Answers with the state of the node whenever it has changed.
pub(crate) async fn watch(
    gateway: &Arc<Gateway>,
    mut requests: Inbox<HealthCheckRequest>,
) -> Result<Answers<HealthCheckResponse>, Fault> {
    let is_known = requests.first(&gateway.runtime).await?.service.is_empty();
    let gateway = Arc::clone(gateway);
    let states = stream::unfold(None, move |sent| {
        let gateway = Arc::clone(&gateway);
        async move {
            loop {
                let present = if is_known { state(&gateway).await } else { ServingStatus::ServiceUnknown };
                if sent != Some(present) {
                    return Some((Ok(HealthCheckResponse { status: present.into() }), Some(present)));
                }
                gateway.runtime.sleep(INTERVAL).await;
            }
        }
    });
    Ok(Box::pin(states))
}
