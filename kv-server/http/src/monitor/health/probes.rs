//! `/health`, `/livez` and `/readyz`, with the checks, parameters and answers of etcd 3.6.

use std::fmt::Write;
use std::time::Duration;

use hyper::StatusCode;
use kv_client::api::{Consistency, KeyRange, ReadRequest, Wanted};
use kv_server_machine::alarms::Alarm;
use kv_server_node::types::RequestContext;
use percent_encoding::percent_decode_str;
use serde_json::json;

use super::{READ_TIME_MAX, dead, unready};
use crate::request::gateway::Gateway;
use crate::request::reply::{self, HttpReply, Type};

/// One check of `/livez` or `/readyz`.
#[derive(Clone, Copy)]
enum Check {
    /// The process and its disk work. A node that is still reading its data, or whose disk is stalled, passes: a
    /// restart would not help it.
    Alive,
    Undamaged,
    LocalRead,
    ConfirmedRead,
    Voter,
}

/// Checks of each route, under etcd's names.
const ROUTES: [(&str, &[(&str, Check)]); 2] = [
    ("/livez", &[("serializable_read", Check::Alive)]),
    (
        "/readyz",
        &[
            ("data_corruption", Check::Undamaged),
            ("serializable_read", Check::LocalRead),
            ("linearizable_read", Check::ConfirmedRead),
            ("non_learner", Check::Voter),
        ],
    ),
];

/// Returns the checks of a route, or the one that its sub-path names.
fn checks_of(path: &str) -> Option<&'static [(&'static str, Check)]> {
    ROUTES.iter().find_map(|(route, checks)| match path.strip_prefix(route)? {
        "" => Some(*checks),
        rest => {
            checks.iter().find(|(name, _)| rest.strip_prefix('/') == Some(name)).map(std::slice::from_ref)
        }
    })
}

/// Returns whether a path belongs to this module.
pub(super) fn has(path: &str) -> bool {
    path == "/health" || checks_of(path).is_some()
}

/// Serves a path of this module.
pub(super) async fn serve(gateway: &Gateway, path: &str, query: Option<&str>) -> HttpReply {
    let query = Query(query.unwrap_or_default());
    let Some(checks) = checks_of(path) else {
        let problem = unhealthy(gateway, query).await;
        let status = if problem.is_none() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let body = json!({"health": problem.is_none().to_string(), "reason": problem.unwrap_or_default()});
        return reply::json(status, &body);
    };
    let is_whole_route = ROUTES.iter().any(|(route, _)| *route == path);
    let mut report = String::new();
    let mut has_failed = false;
    for (name, check) in checks.iter().filter(|(name, _)| !(is_whole_route && query.excludes(name))) {
        let problem = check.run(gateway).await;
        has_failed |= problem.is_some();
        // A String never fails.
        let _ = match problem {
            None => writeln!(report, "[+]{name} ok"),
            Some(problem) => writeln!(report, "[-]{name} failed: {problem}"),
        };
    }
    if has_failed {
        reply::whole(StatusCode::SERVICE_UNAVAILABLE, Type::Text, report + "\n")
    } else if query.values("verbose").next().is_some() {
        reply::whole(StatusCode::OK, Type::Text, report + "ok\n")
    } else {
        reply::whole(StatusCode::OK, Type::Text, "ok\n")
    }
}

/// Returns the reason for which `/health` fails, in the words of etcd.
async fn unhealthy(gateway: &Gateway, query: Query<'_>) -> Option<String> {
    if let Some(stall) = gateway.node.disk_stall() {
        return Some(format!("RANGE ERROR:{stall}"));
    }
    let mut raised = gateway.node.raised_alarms().into_iter().map(|raised| raised.alarm.name());
    if let Some(name) = raised.find(|name| !query.excludes(name)) {
        return Some(format!("ALARM {name}"));
    }
    if !query.excludes("NOSPACE") {
        // A node that cannot tell has no alarm. The checks below say what is wrong with it.
        let alarms = gateway.runtime.timeout(ALARMS_TIME_MAX, gateway.node.alarms()).await;
        if matches!(alarms, Ok(Ok(members)) if !members.is_empty()) {
            return Some("ALARM NOSPACE".to_owned());
        }
    }
    if query.values("serializable").next().is_some_and(|value| value == "true") {
        let problem = dead(gateway).await.or_else(|| Some(gateway.node.check_data().err()?.to_string()));
        return problem.map(|problem| format!("RANGE ERROR:{problem}"));
    }
    let problem = unready(gateway).await?;
    if gateway.has_leader().await {
        Some(format!("RANGE ERROR:{problem}"))
    } else {
        Some("RAFT NO LEADER".to_owned())
    }
}

impl Check {
    /// Returns why the check fails.
    async fn run(self, gateway: &Gateway) -> Option<String> {
        match self {
            Self::Alive => dead(gateway).await,
            // A node that finds damage in its data stops, so only an operator raises this alarm.
            Self::Undamaged => {
                let is_raised =
                    gateway.node.raised_alarms().iter().any(|raised| raised.alarm == Alarm::Corrupt);
                is_raised.then(|| "alarm activated: CORRUPT".to_owned())
            }
            Self::LocalRead => unread_locally(gateway).await,
            Self::ConfirmedRead => unready(gateway).await,
            Self::Voter => {
                let status = gateway.status().await.ok()?;
                // A new member learns the others only with its data.
                let is_learner = status.cluster.is_some() && status.members.is_empty()
                    || status.members.iter().any(|member| member.id == status.id && !member.voter);
                is_learner.then(|| "not supported for learner".to_owned())
            }
        }
    }
}

/// Returns why the node cannot answer a read from its own state.
async fn unread_locally(gateway: &Gateway) -> Option<String> {
    if let Some(stall) = gateway.node.disk_stall() {
        return Some(stall);
    }
    let request = ReadRequest {
        keys: KeyRange::of_key(&[0][..]),
        at: None,
        limit: 1,
        what: Wanted::Count,
        consistency: Consistency::Stale,
    };
    let context = RequestContext { timeout: READ_TIME_MAX, ..RequestContext::internal() };
    match gateway.runtime.timeout(READ_TIME_MAX, gateway.node.read(context, request)).await {
        Ok(read) => read.err().map(|refusal| refusal.to_string()),
        Err(_) => Some(format!("no read was answered within {READ_TIME_MAX:?}")),
    }
}

/// Text after the `?` of a request. As in etcd, unknown parameters and unknown names of checks are ignored.
#[derive(Clone, Copy)]
struct Query<'a>(&'a str);

impl Query<'_> {
    fn values(self, wanted: &str) -> impl Iterator<Item = String> {
        let pairs = self.0.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let named = pairs.filter(move |(name, _)| *name == wanted);
        named.map(|(_, value)| percent_decode_str(value).decode_utf8_lossy().into_owned())
    }

    fn excludes(self, name: &str) -> bool {
        self.values("exclude").any(|excluded| excluded == name)
    }
}

/// Time for the alarms. Probes of Kubernetes wait one second by default.
const ALARMS_TIME_MAX: Duration = Duration::from_millis(600);
