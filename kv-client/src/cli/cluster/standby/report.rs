//! Relations of a cluster to others, as lines and as JSON.

use std::time::Duration;

use kv_client::api::{FollowPhase, FollowStatus, Following, SourceKind};
use kv_client::terminal;
use rpc_core::runtime::Instant;
use serde::Serialize;

use crate::cli::common::context::Context;
use crate::cli::io::output::{note, print_json, print_line};
use crate::cli::{Exit, Format};

/// Prints the state. Fails if following has halted.
pub(super) fn print(context: &Context, status: &FollowStatus) -> Result<(), Exit> {
    match context.format {
        Format::Json => print_json(&StandbyObject::new(status))?,
        Format::Simple => {
            let lines = lines(status);
            let text = if lines.is_empty() {
                "independent: this cluster follows no source".to_owned()
            } else {
                lines.join("\n")
            };
            print_line(&text)?;
        }
    }
    let is_halted = status.following.as_ref().is_some_and(|it| matches!(it.phase, FollowPhase::Halted(_)));
    if is_halted { Err(Exit::ConditionFailed) } else { Ok(()) }
}

/// Returns the lines for people. A cluster that has had nothing to do with another one has none.
pub(crate) fn lines(status: &FollowStatus) -> Vec<String> {
    if let Some(following) = &status.following {
        return following_lines(status.revision, following);
    }
    if let Some(follower) = status.fenced_for {
        return vec![
            format!("fenced at revision {}: it serves no client", status.revision),
            format!("  its standby {follower:032x} is taking over, or has done so"),
        ];
    }
    let Some(switched) = &status.switched else { return Vec::new() };
    let how = if switched.was_forced { "by a forced switch after" } else { "since the switch at" };
    vec![format!("independent {how} revision {}", switched.revision)]
}

fn following_lines(revision: u64, following: &Following) -> Vec<String> {
    let source = terminal::field(following.kind.at(&following.endpoints).as_bytes()).to_string();
    let is_bad = following.error.is_some() || matches!(following.phase, FollowPhase::Halted(_));
    let mut lines = vec![format!("{}follows {source}", if is_bad { "WARNING: " } else { "" })];
    if following.has_copy {
        lines.push(format!("  revision {revision} of {}, {}", following.source_revision, lag(following)));
    } else if following.copied_keys.is_none() {
        lines.push(format!("  copying the history: revision {revision} of {}", following.source_revision));
    }
    match (&following.phase, following.copied_keys) {
        (FollowPhase::Halted(reason), _) => {
            lines.push(format!("  halted: {reason}"));
            lines.push(
                "  remove the cause and type `follow start` again, or `follow switch --force` if the source is lost"
                    .to_owned(),
            );
        }
        (_, Some(count)) => lines.push(format!("  copying: {count} keys so far")),
        (FollowPhase::Switching, None) => {
            lines.push("  switching: fencing the source, catching up and verifying".to_owned())
        }
        (FollowPhase::Ready, None) => {
            lines.push(format!("  ready: the source is fenced. {}", next_step(following.kind)))
        }
        (FollowPhase::Following, None) => {}
    }
    if following.is_fencing && !matches!(following.phase, FollowPhase::Switching | FollowPhase::Ready) {
        lines.push("  the fence of the source is not lifted yet".to_owned());
    }
    lines.extend(
        following
            .error
            .iter()
            .map(|error| format!("  the last attempt failed: {}", terminal::field(error.as_bytes()))),
    );
    lines
}

fn next_step(kind: SourceKind) -> &'static str {
    match kind {
        SourceKind::Etcd => "Stop etcd for good, and type `follow switch --source-stopped`",
        SourceKind::Cluster => "Type `follow switch` to finish",
    }
}

/// Returns the lag in words.
pub(super) fn lag(following: &Following) -> String {
    match following.lag_ms {
        None => "lag not known yet".to_owned(),
        Some(ms @ ..120_000) => format!("at most {:.1} s behind", ms.div_ceil(100) as f64 / 10.0),
        Some(ms) => format!("at most {} min behind", ms.div_ceil(60_000)),
    }
}

/// Returns whether a follower has a copy, and nearly all revisions after it.
pub(super) fn has_caught_up(following: &Following) -> bool {
    following.copied_keys.is_none() && following.lag_ms.is_some_and(|lag_ms| lag_ms < CAUGHT_UP_LAG_MS)
}

/// Tells the state from time to time while a command waits.
pub(super) struct Progress<'a> {
    context: &'a Context,
    due: Instant,
}

impl<'a> Progress<'a> {
    pub(super) fn new(context: &'a Context) -> Self {
        Self { context, due: context.runtime.now() + PROGRESS_INTERVAL }
    }

    pub(super) fn tell(&mut self, status: &FollowStatus) {
        let now = self.context.runtime.now();
        if now >= self.due && !self.context.quiet {
            self.due = now + PROGRESS_INTERVAL;
            let lines = lines(status);
            note(lines.iter().skip(1).map(|line| line.trim()).collect::<Vec<_>>().join("; "));
        }
    }
}

/// JSON of the relations.
#[derive(Debug, Serialize)]
pub(crate) struct StandbyObject<'a> {
    state: &'static str,
    rev: u64,
    source: Option<SourceObject<'a>>,
    switched: Option<SwitchedObject>,
    unchecked_users: bool,
}

#[derive(Debug, Serialize)]
struct SourceObject<'a> {
    kind: &'static str,
    endpoints: &'a [String],
    rev: u64,
    lag_ms: Option<u64>,
    has_copy: bool,
    copied_keys: Option<u64>,
    fenced: bool,
    halted: Option<&'a str>,
    error: Option<&'a str>,
}

#[derive(Debug, Serialize)]
struct SwitchedObject {
    rev: u64,
    forced: bool,
}

impl<'a> StandbyObject<'a> {
    pub(crate) fn new(status: &'a FollowStatus) -> Self {
        let state = match &status.following {
            Some(following) => following.phase.name(),
            None if status.fenced_for.is_some() => "fenced",
            None => "independent",
        };
        let source = status.following.as_ref().map(|following| SourceObject {
            kind: if following.kind == SourceKind::Etcd { "etcd" } else { "cluster" },
            endpoints: &following.endpoints,
            rev: following.source_revision,
            lag_ms: following.lag_ms,
            has_copy: following.has_copy,
            copied_keys: following.copied_keys,
            fenced: following.is_fencing,
            halted: if let FollowPhase::Halted(reason) = &following.phase { Some(reason) } else { None },
            error: following.error.as_deref(),
        });
        let switched =
            status.switched.as_ref().map(|it| SwitchedObject { rev: it.revision, forced: it.was_forced });
        Self { state, rev: status.revision, source, switched, unchecked_users: status.has_unchecked_access }
    }
}

/// Lag below which a follower has caught up.
const CAUGHT_UP_LAG_MS: u64 = 1_000;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
