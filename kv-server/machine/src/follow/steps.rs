//! Effects of the steps in which the leader of a follower works.

use std::io;

use kv_client_protocol::api::FollowPhase;
use raft_node::machine::{Moment, VersionedRows};

use super::command::{Outcome, Part, Step};
use super::{Fence, Relations, orders, revisions};
use crate::{auth, lease, plant};

/// Performs a step of the present epoch.
pub(super) fn perform(
    rows: &mut dyn VersionedRows,
    moment: &Moment,
    relations: &mut Relations,
    step: Step,
) -> io::Result<Outcome> {
    if step == Step::OldSiteSettled {
        orders::settle_old_site(rows, relations)?;
        return Ok(Outcome::Done);
    }
    let Relations { follower: Some(follower), staging, epoch, has_unchecked_access, .. } = relations else {
        return Ok(Outcome::Outdated);
    };
    let newest = rows.span().newest;
    let is_streaming = !follower.needs_copy;
    match step {
        Step::Claim { source_entry } => {
            *epoch += 1;
            follower.source_entry = follower.source_entry.max(source_entry);
            // A copy goes on where it is, but a large revision begins anew.
            if staging.copy.is_none() {
                staging.give_up();
            }
        }
        Step::Apply { after, records, tip } if is_streaming && after == newest => {
            follower.source_tip = follower.source_tip.max(tip);
            unready(&mut follower.phase);
            return revisions::apply(rows, moment, records);
        }
        Step::Stage { number, part } if is_streaming && number == staging.count() => {
            staging.add(rows, &part)?
        }
        Step::ApplyStaged { after, revision, count }
            if is_streaming && after == newest && count == staging.count() =>
        {
            unready(&mut follower.phase);
            let parts = staging.parts(rows)?;
            let outcome = revisions::apply_parts(rows, moment, revision, &parts)?;
            staging.give_up();
            return Ok(outcome);
        }
        Step::BeginCopy { revision } if revision >= newest && !staging.is_installing() => {
            unready(&mut follower.phase);
            follower.needs_copy = true;
            staging.begin_copy(revision);
        }
        Step::Copy { number, records, next, passed } if staging.is_copying() && number == staging.count() => {
            if !records.is_empty() {
                staging.add(rows, &Part::Records(records))?;
            }
            staging.advance_copy(next, passed);
        }
        Step::Leases { present, gone } => {
            for lease in present {
                lease::copy(rows, moment, lease)?;
            }
            for id in gone {
                lease::end_if_empty(rows, id)?;
            }
        }
        Step::Access { changes, version } => {
            follower.access_version = version;
            for (row, value) in changes {
                auth::restore_row(rows, &row, value)?;
            }
        }
        Step::UncheckedAccess => *has_unchecked_access = true,
        Step::Members(members) => follower.members = members,
        Step::Ready { revision, source_entry }
            if follower.phase == FollowPhase::Switching
                && is_streaming
                && (revision == newest || plant::SWITCH_BEFORE_CAUGHT_UP.is_planted()) =>
        {
            follower.phase = FollowPhase::Ready;
            follower.source_entry = follower.source_entry.max(source_entry);
        }
        Step::SourceTip(tip) => follower.source_tip = follower.source_tip.max(Some(tip)),
        Step::TryFence if !follower.has_tried_fence => follower.has_tried_fence = true,
        Step::Unready => unready(&mut follower.phase),
        Step::Unfenced => follower.fence = Fence::Lifted,
        Step::Halt { reason, is_diverged } if !staging.is_installing() => {
            *epoch += 1;
            follower.phase = FollowPhase::Halted(reason);
            follower.is_diverged = is_diverged;
            staging.give_up();
        }
        Step::Apply { .. }
        | Step::Stage { .. }
        | Step::ApplyStaged { .. }
        | Step::BeginCopy { .. }
        | Step::Copy { .. }
        | Step::Ready { .. }
        | Step::TryFence
        | Step::OldSiteSettled
        | Step::Halt { .. } => return Ok(Outcome::Outdated),
    }
    Ok(Outcome::Done)
}

/// Lets a switch begin again, because the source is not as it was verified.
fn unready(phase: &mut FollowPhase) {
    if *phase == FollowPhase::Ready {
        *phase = FollowPhase::Switching;
    }
}
