//! `/health`, `/livez` and `/readyz`, with the checks, parameters and answers of etcd 3.6. Unlike etcd, they ignore no
//! parameter.

use std::fmt::Write;
use std::time::Duration;

use hyper::StatusCode;
use kv_client::api::{Consistency, KeyRange, ReadRequest, Wanted};
use kv_port::RequestContext;
use kv_port::alarm::Alarm;
use serde_json::json;

use super::{READ_TIME_MAX, dead, unready};
use crate::request::gateway::Gateway;
use crate::request::query::Parameters;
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

const DATA_CORRUPTION: &str = "data_corruption";
const LINEARIZABLE_READ: &str = "linearizable_read";

/// Checks of each route, under etcd's names.
const ROUTES: [(&str, &[(&str, Check)]); 2] = [
    ("/livez", &[("serializable_read", Check::Alive)]),
    (
        "/readyz",
        &[
            (DATA_CORRUPTION, Check::Undamaged),
            ("serializable_read", Check::LocalRead),
            (LINEARIZABLE_READ, Check::ConfirmedRead),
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
pub(super) async fn serve(
    gateway: &Gateway,
    path: &str,
    parameters: Parameters,
) -> Result<HttpReply, String> {
    let options = Options::of(parameters)?;
    let Some(checks) = checks_of(path) else {
        let problem = unhealthy(gateway, &options).await;
        let status = if problem.is_none() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let body = json!({"health": problem.is_none().to_string(), "reason": problem.unwrap_or_default()});
        return Ok(reply::json(status, &body));
    };
    let is_whole_route = ROUTES.iter().any(|(route, _)| *route == path);
    if !is_whole_route && checks.iter().any(|(name, _)| options.excludes(name)) {
        return Err(format!("the parameters exclude the only check of {path}"));
    }

    let mut report = String::new();
    let mut has_failed = false;
    for (name, check) in checks.iter().filter(|(name, _)| !options.excludes(name)) {
        let problem = check.run(gateway).await;
        has_failed |= problem.is_some();
        // A String never fails.
        let _ = match problem {
            None => writeln!(report, "[+]{name} ok"),
            Some(problem) => writeln!(report, "[-]{name} failed: {problem}"),
        };
    }
    Ok(if has_failed {
        reply::whole(StatusCode::SERVICE_UNAVAILABLE, Type::Text, report + "\n")
    } else if options.is_verbose {
        reply::whole(StatusCode::OK, Type::Text, report + "ok\n")
    } else {
        reply::whole(StatusCode::OK, Type::Text, "ok\n")
    })
}

/// Returns the reason for which `/health` fails, in the words of etcd.
async fn unhealthy(gateway: &Gateway, options: &Options) -> Option<String> {
    if let Some(stall) = gateway.node.disk_stall() {
        return Some(format!("RANGE ERROR:{stall}"));
    }
    let mut raised = gateway.node.raised_alarms().into_iter().map(|raised| raised.alarm.name());
    if let Some(name) = raised.find(|name| !options.excludes(name)) {
        return Some(format!("ALARM {name}"));
    }
    if !options.excludes("NOSPACE") {
        // A node that cannot tell has no alarm. The checks below say what is wrong with it.
        let alarms = gateway.runtime.timeout(ALARMS_TIME_MAX, gateway.node.alarms()).await;
        if matches!(alarms, Ok(Ok(members)) if !members.is_empty()) {
            return Some("ALARM NOSPACE".to_owned());
        }
    }
    if options.excludes(LINEARIZABLE_READ) {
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
    let context = RequestContext { timeout: READ_TIME_MAX, ..RequestContext::port() };
    match gateway.runtime.timeout(READ_TIME_MAX, gateway.node.read(context, request)).await {
        Ok(read) => read.err().map(|refusal| refusal.to_string()),
        Err(_) => Some(format!("no read was answered within {READ_TIME_MAX:?}")),
    }
}

/// Parameters of a probe. Every route takes all of them, because manifests often change only the path of a probe.
struct Options {
    is_verbose: bool,
    /// Names of the checks and alarms that are skipped.
    excluded: Vec<String>,
}

impl Options {
    fn of(mut parameters: Parameters) -> Result<Self, String> {
        // Go's `url.Values` writes a name without a value as `verbose=`.
        let is_verbose = parameters.take_word("verbose", "") || parameters.take_flag("verbose")?;

        let mut excluded = Vec::new();
        while let Some(name) = parameters.take_text("exclude")? {
            let is_check = ROUTES.iter().flat_map(|(_, checks)| *checks).any(|(check, _)| *check == name);
            let is_alarm = [Alarm::NoSpace, Alarm::Corrupt].iter().any(|alarm| alarm.name() == name);
            if !is_check && !is_alarm && !name.is_empty() {
                return Err(format!(
                    "`exclude={name}`: give NOSPACE, CORRUPT, or a check that /readyz?verbose lists"
                ));
            }
            // The check and the alarm are the same.
            if name == DATA_CORRUPTION || name == Alarm::Corrupt.name() {
                excluded.extend([DATA_CORRUPTION, Alarm::Corrupt.name()].map(String::from));
            }
            excluded.push(name);
        }
        if parameters.take_flag("serializable")? {
            excluded.push(LINEARIZABLE_READ.to_owned());
        }

        parameters.finish()?;
        Ok(Self { is_verbose, excluded })
    }

    fn excludes(&self, name: &str) -> bool {
        self.excluded.iter().any(|excluded| excluded == name)
    }
}

/// Time for the alarms. Probes of Kubernetes wait one second by default.
const ALARMS_TIME_MAX: Duration = Duration::from_millis(600);
