//! Effects of the steps in which the leader of a standby works.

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
    let Relations { standby: Some(standby), staging, epoch, has_unchecked_access, .. } = relations else {
        return Ok(Outcome::Outdated);
    };
    let newest = rows.span().newest;
    let is_streaming = !standby.needs_copy;
    match step {
        Step::Claim { source_entry } => {
            *epoch += 1;
            standby.source_entry = standby.source_entry.max(source_entry);
            // A copy goes on where it is, but a large revision begins anew.
            if staging.copy.is_none() {
                staging.give_up();
            }
        }
        Step::Apply { after, records, tip } if is_streaming && after == newest => {
            standby.source_tip = standby.source_tip.max(tip);
            unready(&mut standby.phase);
            return revisions::apply(rows, moment, records);
        }
        Step::Stage { number, part } if is_streaming && number == staging.count() => {
            staging.add(rows, &part)?
        }
        Step::ApplyStaged { after, revision, count }
            if is_streaming && after == newest && count == staging.count() =>
        {
            unready(&mut standby.phase);
            let parts = staging.parts(rows)?;
            let outcome = revisions::apply_parts(rows, moment, revision, &parts)?;
            staging.give_up();
            return Ok(outcome);
        }
        Step::BeginCopy { revision } if revision >= newest && !staging.is_installing() => {
            unready(&mut standby.phase);
            standby.needs_copy = true;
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
            standby.access_version = version;
            for (row, value) in changes {
                auth::restore_row(rows, &row, value)?;
            }
        }
        Step::UncheckedAccess => *has_unchecked_access = true,
        Step::Members(members) => standby.members = members,
        Step::Ready { revision, source_entry }
            if standby.phase == FollowPhase::Switching
                && is_streaming
                && (revision == newest || plant::SWITCH_BEFORE_CAUGHT_UP.is_planted()) =>
        {
            standby.phase = FollowPhase::Ready;
            standby.source_entry = standby.source_entry.max(source_entry);
        }
        Step::SourceTip(tip) => standby.source_tip = standby.source_tip.max(Some(tip)),
        Step::TryFence if !standby.has_tried_fence => standby.has_tried_fence = true,
        Step::Unready => unready(&mut standby.phase),
        Step::Unfenced => standby.fence = Fence::Lifted,
        Step::Halt { reason, is_diverged } if !staging.is_installing() => {
            *epoch += 1;
            standby.phase = FollowPhase::Halted(reason);
            standby.is_diverged = is_diverged;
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
