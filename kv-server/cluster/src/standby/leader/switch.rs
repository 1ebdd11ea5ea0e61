//! The leader's work beside the stream: upkeep while it follows, and the part of a switch that can be aborted.

use std::convert::Infallible;
use std::time::Duration;

use kv_client_protocol::api::{FollowPhase, NextPage, SourceKind};
use kv_server_machine::standby::{Fence, Step};
use rpc_core::runtime::Instant;

use super::upkeep::{Asked, copy_access, copy_leases, copy_members};
use super::work::{Stop, Work};
use crate::plant;
use crate::standby::inspect::verify_page;
use crate::standby::source::{Depth, SourceError};

/// Works according to the phase, until something fails.
pub(crate) async fn beside_stream(work: &Work<'_>) -> Result<Infallible, Stop> {
    let runtime = &work.replicator.runtime;
    let mut upkeep = Upkeep { work, asked: Asked::All, access_due: runtime.now() };
    loop {
        let standby = work.standby()?;
        if standby.phase == FollowPhase::Switching {
            get_ready(work).await?;
            upkeep.access_due = runtime.now() + ACCESS_INTERVAL;
            continue;
        }
        let begun = runtime.now();
        let error = match upkeep.run().await {
            Ok(()) => None,
            // Keys are followed all the same.
            Err(Stop::Source(error)) => Some(error.to_string()),
            Err(stop) => return Err(stop),
        };
        work.replicator.measured(standby.source, |gauge| gauge.upkeep_error = error);
        // A source with very many leases is asked less often.
        runtime.sleep(((runtime.now() - begun) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

struct Upkeep<'a> {
    work: &'a Work<'a>,
    asked: Asked,
    /// Time of the next look at users and members.
    access_due: Instant,
}

impl Upkeep<'_> {
    async fn run(&mut self) -> Result<(), Stop> {
        let work = self.work;
        let standby = work.standby()?;
        if standby.phase == FollowPhase::Ready {
            if !work.source.is_fenced().await? {
                return work.step(Step::Unready).await;
            }
        } else {
            copy_leases(work, self.asked).await?;
            self.asked = Asked::New;
        }
        // A fenced etcd still takes changes of users, so they are compared until it is stopped.
        let now = work.replicator.runtime.now();
        if now >= self.access_due {
            let has_version = copy_access(work).await?;
            copy_members(work).await?;
            // etcd knows no epochs, so the request of an earlier leader may have raised the fence after it was lifted.
            if standby.fence == Fence::Lifted && work.source.is_fenced().await? {
                work.source.set_fence(false, work.epoch).await?;
            }
            // Behind the fence, snapshots delay no writer, and a change that is missed is lost for good.
            let is_frequent = has_version || standby.phase == FollowPhase::Ready;
            self.access_due = now + if is_frequent { ACCESS_INTERVAL } else { UNVERSIONED_ACCESS_INTERVAL };
        }
        Ok(())
    }
}

/// Fences the source, unless it is. A fence that somebody has lifted ends the switch.
async fn raise_fence(work: &Work<'_>) -> Result<(), Stop> {
    let replicator = work.replicator;
    let order_count = replicator.relations().order_count;
    let is_fenced = work.source.is_fenced().await?;
    if !is_fenced {
        let may_raise =
            replicator.permit.is_valid(replicator.runtime.now()) && !work.standby()?.has_tried_fence;
        if !may_raise && !plant::FENCE_RAISED_AGAIN.is_planted() {
            tracing::warn!("the switch is aborted: its fence was lifted, or was not raised in time");
            return Err(work.abort_switch(order_count).await);
        }
        // All that can be done before the fence keeps the writers' pause short.
        if let Some(reason) = work.source.disagreement(Depth::Keys).await? {
            return Err(Stop::Inconsistent(reason));
        }
        // Changes of users that are only found behind the fence may halt the switch.
        copy_access(work).await?;
    }
    copy_members(work).await?;

    // The log comes first. A later attempt that finds no fence cannot know whether this one has raised it.
    if !work.standby()?.has_tried_fence {
        work.step(Step::TryFence).await?;
    }
    // For a fence that is up, this tells a cluster of this store the epoch, so that it ignores a late request to lift it.
    // etcd would only raise one again that was lifted just now.
    if !is_fenced || replicator.source_kind() == Some(SourceKind::Cluster) {
        work.source.set_fence(true, work.epoch).await?;
    }
    replicator.permit.use_up();
    Ok(())
}

/// Fences the source, and takes over all that it has.
async fn get_ready(work: &Work<'_>) -> Result<(), Stop> {
    raise_fence(work).await?;

    let head = work.head().await?;
    let revision = if plant::SWITCH_BEFORE_CAUGHT_UP.is_planted() {
        work.replicator.revision()
    } else {
        work.replicator.wait_for_revision(head.revision).await;
        head.revision
    };
    if !copy_leases(work, Asked::All).await? {
        return Err(
            SourceError::Unavailable("the source lists a lease that it does not know".to_owned()).into()
        );
    }
    copy_access(work).await?;
    verify(work, revision).await?;

    if !work.source.is_fenced().await? || work.head().await?.revision != head.revision {
        return Err(
            SourceError::Refused("the source has taken writes in spite of the fence".to_owned()).into()
        );
    }
    work.replicator.fence_monitor.confirm(head.revision, work.replicator.runtime.now());
    work.step(Step::Ready { revision, source_entry: head.entry }).await
}

async fn verify(work: &Work<'_>, revision: u64) -> Result<(), Stop> {
    let mut next = NextPage { revision, ..NextPage::default() };
    loop {
        let page = verify_page(work.replicator, work.source.as_ref(), next).await?;
        if !page.findings.is_empty() {
            return Err(Stop::Diverged(format!("the keys differ from the source's at revision {revision}")));
        }
        if page.is_last {
            return Ok(());
        }
        next = page.next;
    }
}

/// Bounds of the pause between two comparisons of the leases, and its ratio to the time that one takes.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);
const PAUSE_FACTOR: u32 = 10;
/// Time between two questions whether users have changed. etcd passes each through its log.
const ACCESS_INTERVAL: Duration = Duration::from_secs(2);
/// Time between two copies of the users of etcd 3.4, each of which takes a snapshot.
const UNVERSIONED_ACCESS_INTERVAL: Duration = Duration::from_secs(300);
