//! Effects of an operator's orders on a standby, and of a standby's fence on its source.

use std::io;

use kv_client_protocol::api::{FollowPhase, Switched};
use raft_node::machine::{Moment, VersionedRows, VersionsRead};
use raft_node::offline::REVISION_STEP;

use super::command::{Objection, Order, Outcome};
use super::{Fence, OldSite, Relations, SOURCE_KEY, StandbyState, copied, forget_source, set_secrets, write};
use crate::levels::LEVEL_LINEAGE;
use crate::stored::Stored;
use crate::{auth, keys, lease, plant};

/// Performs an order. A refused one changes nothing.
pub(super) fn perform(
    rows: &mut dyn VersionedRows,
    moment: &Moment,
    relations: &mut Relations,
    order: Order,
) -> io::Result<Outcome> {
    if let Some(objection) = objection(rows, relations, &order)? {
        return Ok(Outcome::Refused(objection));
    }
    relations.order_count += 1;
    relations.epoch += 1;
    match (order, &mut relations.standby) {
        (Order::Start { config, source, revision, members, replace, secrets, .. }, _) => {
            write(rows, SOURCE_KEY, &Stored(&config))?;
            set_secrets(rows, secrets.as_ref())?;
            start(relations, source, revision, members, replace);
            if let Some(standby) = &mut relations.standby {
                standby.is_given_up |= replace && moment.level >= LEVEL_LINEAGE;
            }
        }
        (Order::Switch, Some(standby)) if standby.phase == FollowPhase::Following => {
            standby.phase = FollowPhase::Switching;
            standby.fence = Fence::MaybeRaised;
            standby.has_tried_fence = false;
        }
        (Order::Abort, Some(standby)) if is_switching(standby) => standby.phase = FollowPhase::Following,
        (Order::Finish, Some(_)) => become_independent(rows, moment, relations, None)?,
        (Order::Force(skipped), Some(_)) => become_independent(rows, moment, relations, Some(skipped))?,
        (Order::ForceAndFence { skipped, successor }, Some(standby)) => {
            relations.old_site = Some(OldSite { cluster: standby.source, successor });
            become_independent(rows, moment, relations, Some(skipped))?;
        }
        (Order::Unfence, _) => {
            if moment.level >= LEVEL_LINEAGE && !plant::FENCE_RAISED_AGAIN.is_planted() {
                relations.lifted_for = relations.fenced_for.or(relations.lifted_for);
            }
            lift_fence(rows, relations)?;
            settle_old_site(rows, relations)?;
        }
        // The order was given before.
        (Order::Switch | Order::Abort | Order::Finish | Order::Force(_) | Order::ForceAndFence { .. }, _) => {
        }
    }
    Ok(Outcome::Done)
}

fn objection(rows: &dyn VersionsRead, relations: &Relations, order: &Order) -> io::Result<Option<Objection>> {
    let is_forced = matches!(order, Order::Force(_) | Order::ForceAndFence { .. });
    Ok(match (order, &relations.standby) {
        (Order::Start { .. }, _) => objection_to_start(rows, relations, order)?,
        (Order::Unfence, _) => None,
        // Any step of a switch may be repeated after its end.
        (_, None) if relations.switched.is_some() && *order != Order::Abort => None,
        (_, None) => Some(Objection::NotFollowing),
        (Order::Switch, Some(standby)) if matches!(standby.phase, FollowPhase::Halted(_)) => {
            Some(Objection::IsHalted)
        }
        (Order::Switch, Some(standby))
            if (standby.needs_copy || !standby.has_copy) && !is_switching(standby) =>
        {
            Some(Objection::NoCopy)
        }
        (Order::Finish, Some(standby)) if standby.phase != FollowPhase::Ready => Some(Objection::NotReady),
        (_, Some(_)) if is_forced && relations.staging.is_installing() => Some(Objection::IsBusy),
        (_, Some(standby)) if is_forced && !standby.has_copy => Some(Objection::NoCopy),
        (_, Some(_)) => None,
    })
}

fn objection_to_start(
    rows: &dyn VersionsRead,
    relations: &Relations,
    order: &Order,
) -> io::Result<Option<Objection>> {
    let &Order::Start { source, revision, own_revision, replace, .. } = order else { return Ok(None) };
    let same = relations.standby.as_ref().filter(|standby| standby.source == source);
    if own_revision > revision || same.is_none() && rows.span().newest > revision {
        return Ok(Some(Objection::IsAhead));
    }
    if same.is_some() && !replace {
        return Ok(same.filter(|standby| standby.is_diverged).map(|_| Objection::HasData));
    }
    // A cluster that has handed over to the source has nothing that the source did not get, unless that was forced to
    // take over before it had caught up. It has skipped revisions then.
    let has_skipped = revision >= rows.span().newest.saturating_add(REVISION_STEP);
    let may_be_replaced = replace || relations.fenced_for == Some(source) && !has_skipped;
    Ok(if relations.standby.as_ref().is_some_and(is_switching) {
        Some(Objection::IsSwitching)
    } else if !keys::are_adopted(rows) || relations.staging.is_installing() {
        Some(Objection::IsBusy)
    } else if !may_be_replaced && has_data(rows)? {
        Some(Objection::HasData)
    } else {
        None
    })
}

fn has_data(rows: &dyn VersionsRead) -> io::Result<bool> {
    let (key_count, _) = keys::count(rows, b"", None, rows.span().newest, 1)?;
    let access = auth::settings(rows)?;
    Ok(key_count > 0 || !lease::list(rows, 0, 1)?.is_empty() || access.users > 0 || access.roles > 0)
}

fn is_switching(standby: &StandbyState) -> bool {
    matches!(standby.phase, FollowPhase::Switching | FollowPhase::Ready)
}

fn start(relations: &mut Relations, source: u128, revision: u64, members: Vec<String>, replace: bool) {
    if let Some(standby) = relations.standby.as_mut().filter(|standby| standby.source == source) {
        standby.members = members;
        if !is_switching(standby) {
            standby.phase = FollowPhase::Following;
        }
        if replace {
            standby.needs_copy = true;
            standby.is_diverged = false;
            standby.access_version = None;
            standby.source_tip = None;
            relations.staging.give_up();
        }
        return;
    }
    relations.standby = Some(StandbyState {
        source,
        phase: FollowPhase::Following,
        has_copy: false,
        least_revision: revision,
        needs_copy: true,
        is_diverged: false,
        fence: Fence::Never,
        members,
        access_version: None,
        source_entry: 0,
        source_tip: None,
        is_given_up: false,
        has_tried_fence: false,
    });
    relations.staging.give_up();
    relations.switched = None;
    relations.has_unchecked_access = false;
    relations.fenced_for = None;
    relations.lifted_for = None;
    relations.old_site = None;
}

/// Ends the following. A forced switch skips revisions.
fn become_independent(
    rows: &mut dyn VersionedRows,
    moment: &Moment,
    relations: &mut Relations,
    skipped: Option<u64>,
) -> io::Result<()> {
    let Some(standby) = relations.standby.take() else { return Ok(()) };
    let revision = rows.span().newest;
    relations.switched = Some(Switched { cluster: standby.source, revision, was_forced: skipped.is_some() });
    relations.staging.give_up();
    if relations.old_site.is_none() {
        forget_source(rows)?;
    }
    // A lease may have lost its last key in a delete that left the rest to the source's ticks.
    lease::note_emptied(rows)?;

    let copy = copied(rows)?;
    // No holder could renew its lease here, so each gets its full time.
    if !plant::SWITCH_SHORTENS_LEASES.is_planted() {
        copy.set_restored();
    }
    // Ids of leases are made of the numbers of entries. A client may still renew one that has ended at the source.
    if !plant::SWITCH_REPEATS_LEASE_IDS.is_planted() {
        copy.skip_entries(standby.source_entry.saturating_sub(moment.entry));
    }
    if let Some(skipped) = skipped.filter(|_| !plant::FORCE_SKIPS_NOTHING.is_planted()) {
        let skipped = skipped.max(REVISION_STEP);
        copy.skip_entries(skipped);
        copy.skip_to(revision.saturating_add(skipped));
    }
    Ok(())
}

/// Raises or lifts the fence of a standby.
pub(super) fn set_fence(
    rows: &mut dyn VersionedRows,
    relations: &mut Relations,
    standby: u128,
    epoch: u64,
    is_raised: bool,
) -> io::Result<Outcome> {
    let is_own = relations.fenced_for == Some(standby);
    if is_raised && !is_own && super::role(rows).is_some() {
        return Ok(Outcome::Refused(Objection::IsStandby));
    }
    let was_lifted = relations.lifted_for == Some(standby);
    if is_raised && was_lifted {
        return Ok(Outcome::Refused(Objection::WasLifted));
    }
    if relations.fence_epochs.iter().any(|(known, last)| *known == standby && *last >= epoch) {
        return Ok(if is_own == is_raised { Outcome::Done } else { Outcome::Outdated });
    }
    relations.fence_epochs.retain(|(known, _)| *known != standby);
    relations.fence_epochs.insert(0, (standby, epoch));
    relations.fence_epochs.truncate(FENCE_EPOCHS_MAX);
    if is_raised {
        relations.fenced_for = Some(standby);
        // This cluster is giving way itself.
        settle_old_site(rows, relations)?;
    } else if is_own {
        lift_fence(rows, relations)?;
    } else if was_lifted {
        // The standby has given up that switch, and its earlier requests are outdated by this epoch.
        relations.lifted_for = None;
    }
    Ok(Outcome::Done)
}

/// Ends the attempts to fence the source of a forced switch.
pub(super) fn settle_old_site(rows: &mut dyn VersionedRows, relations: &mut Relations) -> io::Result<()> {
    if relations.old_site.take().is_some() {
        forget_source(rows)?;
    }
    Ok(())
}

fn lift_fence(rows: &mut dyn VersionedRows, relations: &mut Relations) -> io::Result<()> {
    if relations.fenced_for.take().is_some() {
        // The fence has refused all renewals.
        copied(rows)?.set_restored();
    }
    Ok(())
}

/// Number of standbys whose last attempt is remembered.
const FENCE_EPOCHS_MAX: usize = 16;
