//! `follow switch`

use std::time::Duration;

use clap::Args;
use kv_client::api::{FollowOrder, FollowPhase, FollowStatus, Following, SourceKind};

use super::Nodes;
use super::report::{self, Progress};
use crate::cli::Exit;
use crate::cli::common::question;
use crate::cli::io::output::note;

/// Arguments of the switch. `--timeout` limits the time for which the source is fenced without being verified.
#[derive(Debug, Args)]
pub(super) struct Switch {
    /// Finish the switch: every member of etcd is stopped for good
    #[arg(long, conflicts_with_all = ["abort", "force"])]
    source_stopped: bool,
    /// End a switch that is not finished, and let the source take writes again
    #[arg(long, conflicts_with = "force")]
    abort: bool,
    /// The source is gone: take writes now, and lose what had not arrived
    #[arg(long)]
    force: bool,
    /// Do not ask before --force
    #[arg(long, requires = "force")]
    yes: bool,
}

impl Switch {
    pub(super) async fn run(self, nodes: &mut Nodes<'_>) -> Result<(), Exit> {
        let status = if self.abort {
            abort(nodes).await?
        } else if self.force {
            force(nodes, self.yes).await?
        } else if self.source_stopped {
            finish(nodes).await?
        } else {
            switch(nodes).await?
        };
        report::print(nodes.context, &status)
    }
}

async fn switch(nodes: &mut Nodes<'_>) -> Result<FollowStatus, Exit> {
    let context = nodes.context;
    catch_up(nodes).await?;
    context.set_unfinished(format!(
        "the source may be fenced. Type the command again to go on, or give the source back:\n  {}",
        context.line("follow switch --abort")
    ));
    let status = get_ready(nodes).await?;
    let Some(following) = status.following.as_ref().filter(|following| following.phase == FollowPhase::Ready)
    else {
        return Ok(status);
    };
    if following.kind == SourceKind::Etcd {
        note(format_args!(
            "etcd is fenced, and this cluster has all of it up to revision {}. etcd still renews leases, so stop every \
             member now, and make sure that none starts again. `follow switch --abort` gives etcd back instead",
            status.revision
        ));
        if !question::can_ask() {
            report::print(context, &status)?;
            return Err(Exit::ConditionFailed
                .because(format_args!("then type:\n  {}", context.line("follow switch --source-stopped"))));
        }
        if !question::ask(context, "Is every member of etcd stopped for good?").await {
            return Err(Exit::ConditionFailed.because("the switch is not finished, and etcd stays fenced"));
        }
    }
    finish(nodes).await
}

/// Waits until the lag is small, because writers pause for as long as the rest takes.
async fn catch_up(nodes: &mut Nodes<'_>) -> Result<(), Exit> {
    let context = nodes.context;
    let deadline = context.runtime.now() + context.client_with_default(TIMEOUT_DEFAULT).timeout();
    let mut progress = Progress::new(context);
    let mut status = nodes.status().await?;
    // With an error, the order says at once whether the source is gone.
    let is_behind = |it: &Following| {
        it.phase == FollowPhase::Following && it.error.is_none() && !report::has_caught_up(it)
    };
    while status.following.as_ref().is_some_and(is_behind) {
        if context.runtime.now() >= deadline {
            let message = "the switch has not begun: this cluster has not caught up in time".to_owned();
            return Err(context.fail(Exit::NotApplied, "deadline", message));
        }
        progress.tell(&status);
        status = nodes.next_status().await?;
    }
    Ok(())
}

/// Has the source fenced and verified. Aborts if that takes too long.
async fn get_ready(nodes: &mut Nodes<'_>) -> Result<FollowStatus, Exit> {
    let context = nodes.context;
    let timeout = context.client_with_default(TIMEOUT_DEFAULT).timeout();
    let deadline = context.runtime.now() + timeout;
    let mut progress = Progress::new(context);
    let mut status = nodes.order(FollowOrder::Switch, "the switch has not begun").await?;
    while let Some(following) = &status.following {
        match following.phase {
            FollowPhase::Ready | FollowPhase::Halted(_) => break,
            FollowPhase::Following => {
                return Err(context.fail(
                    Exit::NotApplied,
                    "denied",
                    "somebody has aborted the switch, or its fence was lifted or not raised in time"
                        .to_owned(),
                ));
            }
            FollowPhase::Switching if context.runtime.now() >= deadline => {
                let why = following.error.clone().unwrap_or_else(|| "a longer --timeout may help".to_owned());
                abort(nodes).await?;
                let message =
                    format!("the switch is aborted, because it was not ready after {timeout:?}: {why}");
                return Err(context.fail(Exit::NotApplied, "deadline", message));
            }
            FollowPhase::Switching => progress.tell(&status),
        }
        status = nodes.next_status().await?;
    }
    Ok(status)
}

async fn finish(nodes: &mut Nodes<'_>) -> Result<FollowStatus, Exit> {
    nodes.order(FollowOrder::Finish, "the switch is not finished").await
}

async fn abort(nodes: &mut Nodes<'_>) -> Result<FollowStatus, Exit> {
    let context = nodes.context;
    let mut status = nodes.order(FollowOrder::Abort, "nothing is aborted").await?;
    context.set_unfinished("the nodes lift the fence as soon as the source answers".to_owned());
    let deadline = context.runtime.now() + ABORT_TIME_MAX;
    while let Some(following) = status.following.as_ref().filter(|it| it.is_fencing) {
        if context.runtime.now() >= deadline {
            let why = following.error.as_deref().unwrap_or("no answer");
            let message =
                format!("the switch is aborted, but the fence is lifted only once the source answers: {why}");
            return Err(context.fail(Exit::NotApplied, "deadline", message));
        }
        status = nodes.next_status().await?;
    }
    Ok(status)
}

async fn force(nodes: &mut Nodes<'_>, yes: bool) -> Result<FollowStatus, Exit> {
    let status = nodes.status().await?;
    if let Some(following) = status.following.as_ref().filter(|following| following.has_copy) {
        note(format_args!(
            "all writes of the source after revision {} will be lost. It had reached at least revision {}, and this cluster \
             is {}. Recent changes of leases and users may be lost too",
            status.revision,
            following.source_revision,
            following
                .lag_ms
                .map_or_else(|| "behind by an unknown time".to_owned(), |_| report::lag(following))
        ));
    }
    // Also without a copy in the status: a node that has just started may apply it before the order.
    if !yes {
        question::confirm(nodes.context, "Is the source stopped for good?", "--yes").await?;
    }
    nodes.order(FollowOrder::Force, "the switch is not forced").await
}

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(120);
/// Time for which an abort waits until the fence is lifted.
const ABORT_TIME_MAX: Duration = Duration::from_secs(15);
