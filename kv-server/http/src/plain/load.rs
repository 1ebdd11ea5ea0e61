//! `/top` and `/slow`: the reports of the commands with these names.

use hyper::StatusCode;

use super::outcome::refused;
use crate::request::gateway::Gateway;
use crate::request::query::Parameters;
use crate::request::reply::{self, HttpReply};

pub(super) const PATHS: [&str; 2] = ["/top", "/slow"];

/// Returns whether a path belongs to this module.
pub(super) fn has(path: &str) -> bool {
    PATHS.contains(&path)
}

/// Serves a request.
pub(super) async fn serve(
    gateway: &Gateway,
    path: &str,
    parameters: Parameters,
) -> Result<HttpReply, String> {
    parameters.finish()?;
    Ok(match gateway.node.cluster_load(gateway.context()).await {
        Ok(load) if path == "/top" => reply::json(StatusCode::OK, &load.top()),
        Ok(load) => {
            // Without the names, the report has the ids.
            let roster = gateway.node.roster().await.unwrap_or_default();
            reply::json(StatusCode::OK, &load.slow(&roster))
        }
        Err(refusal) => refused(&refusal),
    })
}
